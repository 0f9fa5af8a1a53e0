module orchestrator-lab/coredns-1.7.0

go 1.13

require github.com/coredns/coredns v1.7.0
