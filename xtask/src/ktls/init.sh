#!/bin/busybox sh
# The guest's init process. Prints the final line only if every step succeeds.
set -eo pipefail
/bin/busybox mount -t proc proc /proc
/bin/busybox --install -s /bin
trap 'reboot -f' EXIT
mount -t devtmpfs dev /dev
ip link set lo up
uname -sr
modprobe tls
for test in /tests/*; do
    # The traced tests need strace.
    "$test" tls --skip strace:: --skip zero_copy:: --nocapture --color never | tee /tmp/output
    grep -q 'kernel_tls' /tmp/output
done
cat /proc/net/tls_stat
grep -q 'TlsTxSw[[:space:]]*[1-9]' /proc/net/tls_stat
echo 'ktls: passed'
