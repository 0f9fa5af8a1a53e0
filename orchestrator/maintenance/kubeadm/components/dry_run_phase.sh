# `dry_run_phase KUBEADM PHASE SUBPHASE FLAG…` runs one phase of `kubeadm init` as a dry run. It writes its files below
# `$KUBEADM_INIT_DRYRUN_DIR`, and its errors to standard error. Set `dir` to a temporary directory first.
# Source: kubeadm 1.20 to 1.26, `cmd/phases/init`: before 1.26, most phases lack `--dry-run`, but `init` as a whole has it.
# It ends by printing the join command, which fails without the kubeconfigs of the skipped phases.
# shellcheck disable=SC2154 # the caller sets `dir`
dry_run_phase() (
  kubeadm=$1 phase=$2 subphase=$3; shift 3
  "$kubeadm" init phase "$phase" "$subphase" --dry-run "$@" 2> "$dir/phase-errors" && exit
  if grep -q 'unknown flag: --dry-run' "$dir/phase-errors"; then
    skipped=preflight,certs,kubeconfig,kubelet-start,wait-control-plane,upload-config,upload-certs,mark-control-plane
    skipped=$skipped,bootstrap-token,kubelet-finalize
    for other in control-plane etcd addon/coredns addon/kube-proxy; do
      case $other in "$phase" | "$phase/$subphase") ;; *) skipped=$skipped,$other ;; esac
    done
    "$kubeadm" init --dry-run --skip-phases="$skipped" "$@" 2> "$dir/phase-errors" && exit
    if grep -q '^failed to print join command' "$dir/phase-errors"; then exit 0; fi
  fi
  cat "$dir/phase-errors" >&2
  exit 1
)
