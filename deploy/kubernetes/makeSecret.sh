#!/bin/sh
# Generates the pods' certificates and cluster key in the directory "secret"; "makeSecret.sh 5" covers five pods.
# Rerun it to add pods or renew certificates. Keep the directory "certs", which contains the CA key.
set -eu
pods=${1:-3}
mkdir -p secret
if [ ! -e secret/nodes.conf ]; then
  for id in 0 1 2; do
    echo "node${id}ip=mprpc-$id.mprpc.mprpc.svc.cluster.local"
    echo "node${id}port=29016"
  done >secret/nodes.conf
  npx mprpc cert init certs
  npx mprpc server --create-cluster-key secret/cluster.key
fi
npx mprpc cert node certs -f secret/nodes.conf
cp certs/ca.crt secret/
id=0
while [ "$id" -lt "$pods" ]; do
  folder=certs/node$id
  if [ "$id" -ge 3 ]; then
    folder=certs/mprpc-$id
    npx mprpc cert node certs --new "mprpc-$id"
  fi
  cp "$folder/tls.crt" "secret/mprpc-$id.crt"
  cp "$folder/tls.key" "secret/mprpc-$id.key"
  id=$((id + 1))
done
