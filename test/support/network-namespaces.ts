import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasTool } from './tools.ts'

/** One of two networks. */
export type Side = 'left' | 'right'

let made = 0

const live = new Set<Networks>()
process.on('exit', () => {
  for (const networks of live) networks.remove()
})

/**
 * Two network namespaces, isolated from the host and joined by a virtual cable that can be unplugged. Use
 * {@link Networks.inside} to run a program in one of them. Each has its own loopback interface.
 */
export class Networks implements Disposable {
  readonly #prefix: string
  readonly #subnet: string

  private constructor() {
    this.#prefix = `tsu${process.pid}-${++made}`
    // The namespaces are isolated, so every instance can use the same subnet.
    this.#subnet = '10.83.0'
    live.add(this)
  }

  /** @param hosts addresses on each side */
  static open(hosts: number): Networks {
    const networks = new Networks()
    try {
      networks.#make(hosts)
    } catch (error) {
      networks.remove()
      throw error
    }
    return networks
  }

  /** The address of a host, counted from 0. */
  address(side: Side, host = 0): string {
    return `${this.#subnet}.${(side === 'left' ? 1 : 101) + host}`
  }

  /** The command prefix that runs a program on this side. */
  inside(side: Side): readonly string[] {
    return ['ip', 'netns', 'exec', this.#name(side)]
  }

  /** Silently drops all traffic between the two sides. */
  cut(): void {
    this.ip('left', 'link', 'set', 'cable', 'down')
  }

  heal(): void {
    this.ip('left', 'link', 'set', 'cable', 'up')
  }

  /** Drops all packets sent from a port, as a firewall would. */
  silence(side: Side, port: number): void {
    this.ip(side, 'rule', 'add', 'pref', '10', 'ipproto', 'tcp', 'sport', String(port), 'blackhole')
  }

  /** From now on, the other side can only connect to these TCP ports, such as `4369-4379`. Requires `nft`. */
  firewall(side: Side, ports: string): void {
    const rules = `table inet firewall {
      chain input {
        type filter hook input priority 0; policy drop;
        iif lo accept
        ct state established,related accept
        tcp dport { ${ports} } accept
      }
    }`
    execFileSync('ip', ['netns', 'exec', this.#name(side), 'nft', '-f', '-'], { input: rules })
  }

  /** Sets the `/etc/resolv.conf` that programs on this side see. Call it before they start. */
  resolvConf(side: Side, text: string): void {
    const directory = this.#etc(side)
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'resolv.conf'), text)
  }

  /** Runs `ip` on one side. */
  ip(side: Side, ...args: readonly string[]): void {
    run('-n', this.#name(side), ...args)
  }

  /** A process that is still running keeps its namespace until it exits. */
  remove(): void {
    live.delete(this)
    for (const side of ['left', 'right'] as const) {
      try {
        run('netns', 'del', this.#name(side))
      } catch {
        // It was never created.
      }
      rmSync(this.#etc(side), { recursive: true, force: true })
    }
  }

  [Symbol.dispose](): void {
    this.remove()
  }

  #make(hosts: number): void {
    for (const side of ['left', 'right'] as const) run('netns', 'add', this.#name(side))
    const cable = ['type', 'veth', 'peer', 'name', 'cable', 'netns', this.#name('right')]
    run('link', 'add', 'cable', 'netns', this.#name('left'), ...cable)
    for (const side of ['left', 'right'] as const) {
      for (let i = 0; i < hosts; i++) this.ip(side, 'addr', 'add', `${this.address(side, i)}/24`, 'dev', 'cable')
      for (const device of ['lo', 'cable']) this.ip(side, 'link', 'set', device, 'up')
    }
    for (const side of ['left', 'right'] as const) this.#untilUp(side)
  }

  /** The kernel configures addresses asynchronously, and programs cannot see them until it has finished. */
  #untilUp(side: Side): void {
    const deadline = Date.now() + 20_000
    while (!run('-n', this.#name(side), '-o', 'link', 'show', 'cable').includes('state UP')) {
      if (Date.now() > deadline) throw new Error(`the cable of ${this.#name(side)} does not come up`)
    }
  }

  /** The directory of files that `ip netns exec` mounts over their counterparts in `/etc`. Source: ip-netns(8). */
  #etc(side: Side): string {
    return join('/etc/netns', this.#name(side))
  }

  #name(side: Side): string {
    return `${this.#prefix}-${side}`
  }
}

/** Returns the missing prerequisite for {@link Networks}, which needs root and kernel support. */
export function missingForNetworks(): readonly string[] {
  if (!hasTool('ip')) return ['ip (iproute2)']
  try {
    Networks.open(1).remove()
    return []
  } catch {
    return ['the right to make network namespaces']
  }
}

function run(...args: readonly string[]): string {
  return execFileSync('ip', args, { stdio: ['ignore', 'pipe', 'pipe'], encoding: 'utf8' })
}
