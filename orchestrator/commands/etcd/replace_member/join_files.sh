# The files that make etcd's service join begin with `$join`. systemd reads drop-ins in the order of their names.
# `.members` is written last and removed last.
join=$(drop_ins etcd)/zz-orchestrator-join
