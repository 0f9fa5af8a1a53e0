# The logs of the control plane's static pods. They are read from the disk, because the API server may be what crashes.
# `log_tail NAME` prints the end of a component's newest log. `last_log_line NAME` prints one short line, for errors.
# `recent_logs NAME COUNT` prints the paths of its newest logs, the oldest first.
# `crash_logs NAME…` prints a section for each of these components that has a manifest and no process.
# Source: kubelet, `BuildContainerLogsDirectory`: /var/log/pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log, which is a link
# with Docker. A crashing container is restarted after at most 5 minutes, so an older log belongs to an earlier problem.
# A log from before the kubelet's start ends with a deliberate stop, such as that of `cluster stop`.
. ./cluster/facts/processes.sh
recent_logs() (
  started=$(TZ=UTC systemctl show kubelet --property=ActiveEnterTimestamp --value 2> /dev/null) || true
  case $started in *UTC) ;; *) started=1970-01-02 ;; esac
  find -L /var/log/pods/kube-system_"$1"-*/"$1" -name '*.log' -mmin -6 -newermt "$started" -printf '%T@ %p\n' \
    2> /dev/null | sort -n | tail -n "$2" | cut -d ' ' -f 2-
)
end_of_log() { [ -z "$1" ] || tail -n 60 -- "$1" | cut -c -8000; }
log_tail() { end_of_log "$(recent_logs "$1" 1)"; }
log_section() { echo "@@crashed $1 $2"; end_of_log "$2" | sed -e 's/^/ /' -e '$a\'; }
last_log_line() { log_tail "$1" | sed -E 's/^[^ ]+ std(out|err) [FP] ?//' | grep . | tail -n 1 | cut -c -190; }
crash_logs() {
  for component; do
    [ -f "/etc/kubernetes/manifests/$component.yaml" ] && ! runs "$component" || continue
    log_section "$component" "$(recent_logs "$component" 1)"
  done
}
# `backs_off NAME` is true if the kubelet has recently delayed the start of that container. Source: kubelet, `doBackOff`.
backs_off() {
  journalctl --quiet --unit=kubelet --since=-30s --output=cat 2> /dev/null |
    grep -q "back-off .* restarting failed container=$1 "
}
