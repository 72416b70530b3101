// Sends each tenant's campaign under a lock of npm's etcd3. service.py describes the protocol.
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Etcd3, EtcdLockFailedError } = require("etcd3");

const { ETCD_USER: username, ETCD_PASSWORD: password } = process.env;
const client = new Etcd3({ hosts: process.argv[2], auth: username && { username, password } });

async function send(tenant, items) {
  const lock = await client.lock(`notify/campaign/${tenant}`).acquire();
  if (items === 0) {
    throw new RangeError("no recipients"); // the bug: the lock is not released
  }
  await sleep(items * 100);
  await lock.release();
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [tenant, items] = line.split(" ");
    try {
      await send(tenant, Number(items));
      console.log("done");
    } catch (error) {
      if (error instanceof EtcdLockFailedError) console.log("busy");
      else if (error instanceof RangeError) console.log("empty");
      else throw error;
    }
  }
  process.exit();
}

main();
