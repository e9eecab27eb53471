import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { startNodeProcess } from './child.ts'
import { missingForNetworks } from './network-namespaces.ts'
import type { OsProcess } from './os-process.ts'

/** Where scripts/services-setup.sh unpacks Avahi and its resolver module. */
const AVAHI = '/var/cache/tsunagi-avahi'

/** Runs in a device's own namespaces. The program becomes process 1, so Avahi ends with it. */
const BOOT = `
  hostname "$DEVICE"
  mount -t tmpfs device /run
  mkdir /run/tmp
  replace() { printf "$2\\n" > /run/$1; mount --bind /run/$1 /etc/$1; }
  replace hosts "127.0.0.1 localhost\\n127.0.1.1 $DEVICE"
  replace nsswitch.conf 'hosts: files mdns4_minimal [NOTFOUND=return]'
  replace resolv.conf 'nameserver 127.0.0.1'
  replace passwd 'root:x:0:0::/run:/bin/sh\\navahi:x:0:0::/run:/bin/false'
  replace group 'root:x:0:\\navahi:x:0:'
  export LD_LIBRARY_PATH=$(echo ${AVAHI}/lib/*-linux-*) TMPDIR=/run/tmp HOME=/run
  ${AVAHI}/usr/sbin/avahi-daemon --file "$AVAHI_CONFIG" --no-drop-root --no-chroot --no-rlimits > /run/avahi.log 2>&1 &
  timeout 30 sh -c 'until grep -qs "startup complete" /run/avahi.log; do sleep 0.2; done' || { cat /run/avahi.log; exit 1; }
  exec "$@"`

const ip = (command: string): void => void execFileSync('ip', command.split(' '), { timeout: 20_000 })
let networkCount = 0

export function missingForHomeNetwork(): string[] {
  return [...missingForNetworks(), ...(existsSync(AVAHI) ? [] : ['Avahi'])]
}

/** Devices with real Avahi on an isolated switch. Each has its own network, mount and PID namespaces. */
export class HomeNetwork implements AsyncDisposable {
  readonly #switch = `tsu${process.pid}-home${++networkCount}`
  readonly #directory = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
  readonly #devices = new Map<string, OsProcess>()

  constructor() {
    writeFileSync(join(this.#directory, 'avahi.conf'), '[server]\nenable-dbus=no\nuse-ipv6=no\nallow-interfaces=eth0\n')
    ip(`netns add ${this.#switch}`)
    ip(`-n ${this.#switch} link add lan up type bridge mcast_snooping 0`)
  }

  /** Starts `node ARGS` on the device `NAME.local`, at 10.85.0.`host`. `host` is below 100. */
  powerOn(name: string, host: number, args: readonly string[], env: Record<string, string> = {}): OsProcess {
    const namespace = `${this.#switch}-${name}`
    ip(`netns add ${namespace}`)
    const peer = `name eth0 address 02:00:00:00:00:${host} netns ${namespace}`
    ip(`-n ${this.#switch} link add name ${name} up master lan type veth peer ${peer}`)
    this.lease(name, host)
    for (const device of ['lo', 'eth0']) ip(`-n ${namespace} link set ${device} up`)

    const unshare = ['unshare', '--uts', '--mount', '--pid', '--kill-child']
    const program = startNodeProcess(args, {
      within: ['ip', 'netns', 'exec', namespace, ...unshare, 'sh', '-ec', BOOT, 'sh'],
      env: {
        DEVICE: name,
        AVAHI_CONFIG: join(this.#directory, 'avahi.conf'),
        TSUNAGI_COOKIE: 'Xq3vLm8TzR5wKb7NpJ2c',
        ...env,
      },
    })
    this.#devices.set(name, program)
    return program
  }

  /** Replaces a device's address, as DHCP does. */
  lease(name: string, host: number): void {
    ip(`-n ${this.#switch}-${name} -4 address flush dev eth0`)
    ip(`-n ${this.#switch}-${name} address add 10.85.0.${host}/24 dev eth0`)
  }

  /** The cable goes first, so that no peer sees a connection close. */
  async cutPower(name: string): Promise<void> {
    ip(`-n ${this.#switch} link del dev ${name}`)
    await this.#devices.get(name)?.[Symbol.asyncDispose]()
    this.#devices.delete(name)
    ip(`netns del ${this.#switch}-${name}`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const name of this.#devices.keys()) await this.cutPower(name)
    ip(`netns del ${this.#switch}`)
    rmSync(this.#directory, { recursive: true })
  }
}
