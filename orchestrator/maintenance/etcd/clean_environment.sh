# `clear_etcd_variables` removes the settings that etcd's programs would read from the host's environment. Operators put
# them into /etc/environment for convenience. Call it before running etcd, etcdctl or etcdutl.
# Source: etcd, `pkg/flags/flag.go`: each flag has a variable, and the program exits if both are set. `etcdmain`: without
# ETCD_UNSUPPORTED_ARCH, etcd does not start on an unsupported architecture.
clear_etcd_variables() {
  for etcd_variable in $(env | sed -n 's/^\(ETCD[A-Z]*_[A-Z0-9_]*\)=.*/\1/p'); do
    [ "$etcd_variable" = ETCD_UNSUPPORTED_ARCH ] || unset "$etcd_variable"
  done
}
