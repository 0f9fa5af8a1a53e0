# `clear_etcd_variables` removes the settings that etcd's programs would read from the host's environment. Operators put
# them into /etc/environment for convenience. Call it before running etcd, etcdctl or etcdutl. It keeps those that a host
# may need, and for which no script passes a flag.
# Source: etcd, `pkg/flags/flag.go`: each flag has a variable, and the program exits if both are set.
clear_etcd_variables() {
  for etcd_variable in $(env | sed -n 's/^\(ETCD[A-Z]*_[A-Z0-9_]*\)=.*/\1/p'); do
    case $etcd_variable in
      ETCD_UNSUPPORTED_ARCH | ETCDCTL_USER | ETCDCTL_PASSWORD | ETCDCTL_INSECURE_SKIP_TLS_VERIFY) ;;
      *) unset "$etcd_variable" ;;
    esac
  done
}
