"""Where snapshots are kept: directories, other machines, object stores."""
