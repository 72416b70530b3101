# "Install it as a service" of docs/guides/checks.md, and every unit, under systemd in a machine that QEMU emulates.
# etcd, its clients and the mail server run outside, so the leak outlasts a reboot.

# Print the commands of one step of the guide, for a cluster of one member and with a shorter limit.
read_step() { # NUMBER
  echo 'set -e; cd /src'
  sed -n "/^### $1\. /,/^##/p" src/docs/guides/checks.md | sed -n '/^```sh/,/^```$/{/^```/!p}' |
    sed 's/, "etcd-[23]:2379"//g; s/"10m"/"30s"/' | grep .
}

prepare() {
  from_debian e2fsprogs mmdebstrap openssh-client python3-aiosmtpd qemu-system-x86 socat
  create_debian --include linux-image-cloud-amd64,zstd,systemd-sysv,udev,dbus,openssh-server \
    --include curl,prometheus-node-exporter
  from_conda_forge "$PWD/root/opt/python3.15" --always-copy --relocate-prefix /opt/python3.15 python=3.15
  cp -a src root/
  ssh-keygen -q -N '' -t ed25519 -f key
  install -D key.pub root/root/.ssh/authorized_keys
  # Step 1 needs the network, and pip is many times slower under emulation.
  mount -t proc proc root/proc
  env -i PATH=/opt/python3.15/bin:/usr/sbin:/usr/bin chroot root bash -c "$(read_step 1)" >install.log
  umount root/proc
  printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\n' >root/etc/systemd/network/guest.network
  systemctl --quiet --root root enable systemd-networkd
  echo guest >root/etc/hostname
  printf '127.0.0.1 localhost guest\n10.0.2.100 etcd-1 smtp.example.org\n' >root/etc/hosts
  : >root/etc/resolv.conf
  mke2fs -q -t ext4 -d root disk 4G
}

boot() {
  local port network=user,model=virtio,restrict=on,hostfwd=tcp:127.0.0.1:22-:22
  for port in 25 2379; do network+=",guestfwd=tcp:10.0.2.100:$port-cmd:socat - TCP:127.0.0.1:$port"; done
  qemu-system-x86_64 -accel tcg -m 2G -display none -serial file:console.log -nic "$network" -device virtio-rng-pci \
    -drive file=disk,format=raw,if=virtio,snapshot=on -kernel root/boot/vmlinuz-* -initrd root/boot/initrd.img-* \
    -append 'root=/dev/vda rw console=ttyS0 mitigations=off' &
  wait_until guest true
}

guest() { # COMMAND...
  ssh -q -F none -i key -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known_hosts \
    -o ConnectTimeout=60 -o ServerAliveInterval=60 root@127.0.0.1 "$@"
}

is_mailed() { list_subjects | grep "$1"; }

is_exported() { guest curl --silent "127.0.0.1:$1/metrics" | grep "^lockdoctor_status$2"; } # PORT PATTERN

verify() {
  local config=/etc/lockdoctor/lockdoctor.toml
  start_etcd
  enable_auth
  start_mail_server
  boot
  guest "$(read_step 2)" <<<secret
  guest "sed -i '/^endpoints/a dial_timeout = \"20s\"' $config" # emulation is slow
  guest "$(read_step 3)"
  expect 0 TEST list_subjects
  leak_lock
  expect 0 'LOCKDOCTOR OK' guest "$(read_step 4)"

  guest 'set -e
    install -d -m 0775 -g lockdoctor /var/lib/prometheus/node-exporter
    cp -r /src/deploy/systemd/lockdoctor-check.service.d /etc/systemd/system/
    touch /run/first-boot
    systemd-run --on-active 1 --timer-property AccuracySec=1 systemctl reboot'
  wait_until guest test ! -e /run/first-boot
  # Only the timer starts this check, and only the history knows how old the hold is.
  wait_until guest 'journalctl --boot --unit lockdoctor-check | grep LOCKDOCTOR'
  expect 0 'CRITICAL - /my-lock/orders leaked' guest journalctl --boot --unit lockdoctor-check
  wait_until is_mailed CRITICAL
  wait_until is_exported 9100 '.* 2'
  guest systemctl stop lockdoctor-check.timer

  guest systemctl enable --now lockdoctor-serve
  wait_until is_exported 9817 '.* 2'
  expect 0 '^Result=success$' guest 'systemctl stop lockdoctor-serve && systemctl show --property Result lockdoctor-serve'

  [ ! -e acquired ] || fail "the waiter acquired the lock before the revoke"
  expect 0 Revoked guest lockdoctor revoke /my-lock/orders --config $config --user root:secret --yes
  wait_until test -e acquired
  guest systemctl start lockdoctor-check
  expect 0 RESOLVED list_subjects

  guest "sed -i 's/^\[connection\]/[clusters.staging]/' $config"
  guest 'systemctl enable --now lockdoctor@staging.timer && systemctl start lockdoctor@staging'
  wait_until is_exported 9100 '.*staging.* 0'
}
