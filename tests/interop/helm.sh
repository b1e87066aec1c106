#!/usr/bin/env bash
# Lints and renders the Helm chart. tests/containers/run.sh installs it in a real Kubernetes.
#
#   tests/interop/helm.sh DIR      DIR has the programs quorate and quoratectl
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

need_debian openssl openssl
need_unpacked promtool prometheus || tests/report.sh skipped 'interop helm: alerts, because promtool cannot be installed'

PATH=$programs:$PATH "${python[@]}" tests/interop/helm/test_chart.py --verbose
tests/report.sh ran 1
