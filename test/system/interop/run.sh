#!/bin/sh
# Builds the C++ stand-in and runs the interop tests. If a prerequisite is missing, the tests are skipped, or fail with
# CI=true. Arguments are passed to vitest.
set -eu
cd "$(dirname "$0")/../../.."

skip() {
  echo "cannot run the interop tests: $1"
  if [ "${CI:-}" = true ]; then exit 1; else exit 0; fi
}

for tool in make g++ protoc; do
  command -v "$tool" >/dev/null || skip "$tool not found"
done
for header in google/protobuf/message.h boost/archive/text_oarchive.hpp; do
  echo "#include <$header>" | g++ -E -x c++ - >/dev/null 2>&1 || skip "<$header> not found"
done

make --no-print-directory -s -j2 -C test/system/interop/cpp
exec npx vitest run --mode interop "$@"
