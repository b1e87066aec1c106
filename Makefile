# `make verify` runs the checks for a merge and changes no sources. `make fix` applies automatic corrections.
.PHONY: verify fix cluster

verify:
	.ci/run format lint build runners test slow docs deny

fix:
	cargo clippy --fix --allow-dirty --allow-staged --all-targets
	cargo fmt

# Three members on this machine until Ctrl-C.
cluster:
	deploy/local-cluster.sh
