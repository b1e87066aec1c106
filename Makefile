# `make verify` runs the checks for a merge and changes no sources. `make fix` applies automatic corrections.
.PHONY: verify fix cluster

verify:
	.ci/run

fix:
	cargo clippy --fix --allow-dirty --allow-staged --workspace --all-targets
	cargo fmt --all

# Three members on this machine until Ctrl-C.
cluster:
	deploy/local-cluster.sh
