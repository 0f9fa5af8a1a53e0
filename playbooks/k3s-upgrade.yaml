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
        unit=k3s-agent
        if systemctl is-enabled -q k3s 2> /dev/null; then unit=k3s; fi
        binary=$(command -v k3s)
        curl -fsSL -O '${releases}/${version}/'"$file" -O '${releases}/${version}/'"sha256sum-$arch.txt"
        grep " $file\$" "sha256sum-$arch.txt" | sha256sum -c -
        install -m 755 "$file" "$binary.new"
        mv "$binary.new" "$binary"
        if command -v restorecon > /dev/null; then restorecon "$binary"; fi
        systemctl restart "$unit"
