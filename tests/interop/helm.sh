#!/usr/bin/env bash
# Lints and renders the Helm chart, and runs the rendered containers as processes on this machine:
#
#   tests/interop/helm.sh DIR               DIR has the programs quorate and quoratectl
#   tests/interop/helm.sh DIR --upgrades    instead, runs Helm against Kubernetes' API server and controllers
set -euo pipefail

programs=$(cd "${1:?the directory of the programs quorate and quoratectl}" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

# This package has the schemas of Kubernetes' objects, and depends on PyYAML.
validator=kubernetes-validate==1.37.0
if ! { need_conda helm kubernetes-helm=4.2 && need_python kubernetes-validate "$validator"; }; then
    tests/report.sh skipped 'interop helm: helm or kubernetes-validate cannot be installed'
    exit
fi
python=("$tools/${validator/==/-}/bin/python" -B)

if [ "${2:-}" = --upgrades ]; then
    need_conda kube-apiserver kubernetes-server=1.34
    need_conda kube-controller-manager kubernetes-server=1.34
    need_conda kubectl kubernetes-client=1.34
    PATH=$programs:$PATH "${python[@]}" tests/interop/helm/test_upgrades.py
    tests/report.sh ran 1
    exit
fi

need_unpacked promtool prometheus || tests/report.sh skipped 'interop helm: alerts, because promtool cannot be installed'
tests=(Rendering Lifecycle)
if need_conda minio minio-server=2025.01; then
    tests+=(Bucket)
else
    tests/report.sh skipped 'interop helm: backups to a bucket, because MinIO cannot be installed'
fi

PATH=$programs:$PATH "${python[@]}" tests/interop/helm/test_chart.py --verbose "${tests[@]}"
tests/report.sh ran 1
