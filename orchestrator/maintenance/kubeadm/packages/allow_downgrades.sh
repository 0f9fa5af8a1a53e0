# Comes before an `install.sh`. Only apt needs a flag to allow downgrades.
downgrade=--allow-downgrades
