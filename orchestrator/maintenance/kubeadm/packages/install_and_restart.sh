# Like install.sh, and then restarts the kubelet if it is one of the packages, once these are held again.
# Parameters: held sources packages...
set -u
install_packages "$@"
# `hold_again` comes with `install_packages`. Call it now instead of on exit.
case " $* " in
  *" kubelet="*) trap - EXIT; hold_again; systemctl daemon-reload && systemctl restart kubelet ;;
esac
