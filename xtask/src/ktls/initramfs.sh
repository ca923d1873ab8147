# Fills the current directory and writes it to stdout as an initramfs.
# Copies the kernel image to ../vmlinuz.
# Arguments: the test executables. Environment: BUSYBOX, KERNEL (unpacked).
set -euo pipefail
mkdir bin sbin dev proc tmp tests
cp "$BUSYBOX" bin/
ln -s /bin/busybox sbin/modprobe
cp "${0%/*}/init.sh" init
chmod +x init
for test in "$@"; do
    strip -o "tests/${test##*/}" "$test"
    ldd "$test" | grep -o '/[^ ]*' | xargs cp --dereference --parents -t .
done
find "$KERNEL" -type f -name 'vmlinuz*' -exec cp {} ../vmlinuz ';'
release=$(find "$KERNEL" -path '*/lib/modules/*' -prune -printf %f)
mkdir -p "lib/modules/$release"
find "$KERNEL" -regextype egrep \
    -regex '.*/(tls|[^/]*(aes|gcm|ghash|gf128|ctr|chacha|poly1305|cryptd|crypto_simd)[^/]*)\.ko(\.xz)?' \
    -exec cp -t "lib/modules/$release" {} +
find lib/modules -name '*.xz' -exec xz --decompress {} +
bin/busybox depmod -b . "$release"
find . | bin/busybox cpio -o -H newc
