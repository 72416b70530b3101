# The single file finds and frees a leak on Debian with conda-forge's Python for aarch64, which QEMU emulates.

prepare() {
  from_debian mmdebstrap qemu-user
  make -C src dist >dist.log 2>&1 || { tail dist.log; fail "cannot build the single file"; }
  # `extract` runs none of the packages' programs, so the host needs no binfmt handler.
  create_debian --variant extract --architectures arm64 --include libc6,libstdc++6
  from_conda_forge "$PWD/python" --platform linux-aarch64 --no-pyc python=3.15
}

emulated_python() { HOME=$PWD qemu-aarch64 -L root python/bin/python3 "$@"; }

single_file() { emulated_python src/dist/lockdoctor.pyz "$@" --endpoints 127.0.0.1:2379 --dial-timeout 60s; }

verify() {
  expect 0 '^aarch64$' emulated_python -c 'import platform; print(platform.machine())'
  start_etcd
  leak_lock
  expect 1 '^/my-lock/orders +blocking' single_file scan /my-lock/
  [ ! -e acquired ] || fail "the waiter acquired the lock before the revoke"
  expect 0 Revoked single_file revoke /my-lock/orders --max-hold 10s --yes
  wait_until test -e acquired
}
