# Upgrade k3s by replacing its binary. Not tested on a real k3s cluster.
#
#   orchestrator play k3s-upgrade -e version=v1.37.2+k3s1 --dry-run
#
# Take a snapshot first: `k3s etcd-snapshot save`, or a copy of /var/lib/rancher/k3s/server with SQLite.
# The install script is not used, because it would drop the flags that the service was installed with.
name: Upgrade k3s
vars:
  version:                        # such as v1.37.2+k3s1
  releases: https://github.com/k3s-io/k3s/releases/download
  workers: 1

steps:
  - node run:
      all: true
      kubelet-version: ${version}
      max-unavailable: ${workers}
      command: |
        case $(uname -m) in
          x86_64) file=k3s arch=amd64 ;;
          aarch64) file=k3s-arm64 arch=arm64 ;;
          *) echo "unsupported architecture: $(uname -m)" >&2; exit 1 ;;
        esac
        # Installers choose the unit's name and the binary's path, so ask systemd which service starts k3s.
        set -- $(systemctl show --all '*.service' -p Id,Type,ExecStart,ActiveState,UnitFileState | awk -v RS= '
          /Type=oneshot/ || (/ActiveState=(inactive|failed)/ && !/UnitFileState=enabled/) { next }
          {
            for (i = 1; i <= NF; i++) if ($i ~ /^Id=/) unit = substr($i, 4)
            if (match($0, "path=[^ ]*/k3s ")) print unit, substr($0, RSTART + 5, RLENGTH - 6)
            else if (unit ~ /^k3s(-agent)?[.]service$/) print unit, "k3s"  # started by a wrapper
          }')
        if [ $# != 2 ]; then echo "expected one systemd service that starts k3s, but found: [$*]" >&2; exit 1; fi
        unit=$1
        binary=$(command -v "$2")
        curl -fsSL -O '${releases}/${version}/'"$file" -O '${releases}/${version}/'"sha256sum-$arch.txt"
        grep " $file\$" "sha256sum-$arch.txt" | sha256sum -c -
        install -m 755 "$file" "$binary.new"
        mv "$binary.new" "$binary"
        if command -v restorecon > /dev/null; then restorecon "$binary"; fi
        systemctl restart "$unit"
