# Follows an `install.sh`: restarts the kubelet if it is one of the packages, once these are held again.
case " $* " in
  *" kubelet="*) trap - EXIT; again; systemctl daemon-reload && systemctl restart kubelet ;;
esac
