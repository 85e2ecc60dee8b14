#!/bin/sh
# Generates the pods' certificates and keys in the directory "secret", and the files that all pods share in "config".
# "makeSecret.sh 5" covers five pods. Rerun it to add pods, to renew certificates, or after "mprpc-raft cert revoke".
# Keep the directory "certs", which contains the CA key. Requires the installed command: see "npx mprpc-raft docs deploying".
set -eu
pods=${1:-3}
mkdir -p -m 700 secret config
if [ ! -e config/nodes.conf ]; then
  for id in 0 1 2; do
    echo "node${id}ip=mprpc-$id.mprpc.mprpc.svc.cluster.local"
    echo "node${id}port=29016"
  done >config/nodes.conf
fi
[ -e certs/ca.crt ] || mprpc-raft cert init certs -f config/nodes.conf
mprpc-raft cert node certs -f config/nodes.conf
mprpc-raft cert client certs root
cp certs/ca.crt config/
[ ! -e certs/revoked.txt ] || cp certs/revoked.txt config/
rm -f secret/mprpc-*
id=0
while [ "$id" -lt "$pods" ]; do
  directory=certs/node$id
  if [ "$id" -ge 3 ]; then
    directory=certs/mprpc-$id
    mprpc-raft cert node certs --new "mprpc-$id"
  fi
  cp "$directory/tls.crt" "secret/mprpc-$id.crt"
  cp "$directory/tls.key" "secret/mprpc-$id.key"
  id=$((id + 1))
done
