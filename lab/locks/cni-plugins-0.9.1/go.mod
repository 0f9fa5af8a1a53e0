module orchestrator-lab/cni-plugins-0.9.1

go 1.14

require github.com/containernetworking/plugins v0.9.1
