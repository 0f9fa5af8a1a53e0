# While this program keeps keepalived stopped, a timer on the host is set to start it again. So it comes back even if
# the run is killed and never resumed. A boot clears the timers, and starts keepalived as usual.
short_timer=orchestrator-keepalived-short long_timer=orchestrator-keepalived-long
cancel_timer() { systemctl stop "$1.timer" 2> /dev/null || true; }
# `set_timer NAME SECONDS`. Source: systemd.timer(5): by default a timer may be a minute late.
set_timer() {
  cancel_timer "$1"
  systemd-run --quiet --collect --unit="$1" --on-active="$2" --timer-property=AccuracySec=1 systemctl start keepalived
}
cancel_timers() { cancel_timer "$short_timer"; cancel_timer "$long_timer"; }
has_timer() { systemctl is-active --quiet "$short_timer.timer" "$long_timer.timer"; }
start_keepalived() { systemctl start keepalived && cancel_timers; }
