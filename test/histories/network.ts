import { execFileSync, spawnSync } from 'node:child_process'

/** How a host treats a peer: it drops or resets incoming packets, or aborts its own end without telling the peer. */
export type Block = 'drop' | 'reset' | 'abort'

const SWITCH = 0
const CHAINS = `
  add table ip faults
  add chain ip faults input { type filter hook input priority 0; }
  add chain ip faults output { type filter hook output priority 0; }`

let created = 0

const live = new Set<Network>()
process.on('exit', () => {
  for (const network of live) network[Symbol.dispose]()
})

export function addressOf(host: number): string {
  return `10.84.0.${host}`
}

/** The last host also has this many of the following addresses, so that each of its servers can have its own. */
const SPARE_ADDRESSES = 6

/** One network namespace per host, joined by a switch and isolated from the machine. Hosts are numbered from 1. */
export class Network implements Disposable {
  readonly #prefix = `tsu${process.pid}-history${++created}`
  readonly #hosts: readonly number[]
  readonly #blocking = new Set<number>()

  constructor(hosts: readonly number[]) {
    this.#hosts = hosts
    live.add(this)

    for (const host of [SWITCH, ...hosts]) execFileSync('ip', ['netns', 'add', this.#name(host)])
    this.#ip(SWITCH, 'link add switch type bridge', 'link set switch up')
    for (const host of hosts) {
      const cable = `link add port${host} type veth peer name eth0 netns ${this.#name(host)}`
      this.#ip(SWITCH, cable, `link set port${host} master switch up`)
      this.#ip(host, `addr add ${addressOf(host)}/24 dev eth0`, 'link set eth0 up', 'link set lo up')
    }
    const [, ...spares] = this.#addressesOf(hosts.at(-1) as number)
    this.#ip(hosts.at(-1) as number, ...spares.map((address) => `addr add ${address}/24 dev eth0`))
  }

  /** The command prefix that runs a program on a host. */
  inside(host: number): readonly string[] {
    return ['ip', 'netns', 'exec', this.#name(host)]
  }

  /** Makes each of `hosts` block `peers`, until {@link Network.heal}. */
  block(hosts: readonly number[], peers: readonly number[], how: Block): void {
    const addresses = `{ ${peers.flatMap((peer) => this.#addressesOf(peer))} }`
    const reject = 'tcp flags & rst == 0 reject with tcp reset'
    const rule = {
      drop: `input ip saddr ${addresses} drop`,
      reset: `input ip saddr ${addresses} ${reject}`,
      abort: `output ip daddr ${addresses} meta l4proto tcp reject with tcp reset`,
    }[how]
    for (const host of hosts) {
      this.#nft(host, `${CHAINS}\nadd rule ip faults ${rule}`)
      this.#blocking.add(host)
    }
  }

  /** Blocks both directions. */
  split(left: readonly number[], right: readonly number[], how: Block): void {
    this.block(left, right, how)
    this.block(right, left, how)
  }

  /** Drops all traffic between these addresses and all others, even within a host. */
  isolate(addresses: readonly string[]): void {
    const inside = `{ ${addresses} }`
    const others = this.#hosts.flatMap((host) => this.#addressesOf(host)).filter((it) => !addresses.includes(it))
    const rules = [`saddr ${inside} ip daddr { ${others} }`, `saddr { ${others} } ip daddr ${inside}`]
    for (const host of this.#hosts) {
      this.#nft(host, [CHAINS, ...rules.map((rule) => `add rule ip faults input ip ${rule} drop`)].join('\n'))
      this.#blocking.add(host)
    }
  }

  heal(): void {
    for (const host of this.#blocking) this.#nft(host, 'delete table ip faults')
    this.#blocking.clear()
  }

  [Symbol.dispose](): void {
    live.delete(this)
    for (const host of [SWITCH, ...this.#hosts]) spawnSync('ip', ['netns', 'del', this.#name(host)])
  }

  #addressesOf(host: number): string[] {
    const spares = host === this.#hosts.at(-1) ? SPARE_ADDRESSES : 0
    return Array.from({ length: 1 + spares }, (_, i) => addressOf(host + i))
  }

  #ip(host: number, ...commands: readonly string[]): void {
    execFileSync('ip', ['-n', this.#name(host), '-batch', '-'], { input: `${commands.join('\n')}\n` })
  }

  #nft(host: number, commands: string): void {
    execFileSync('ip', ['netns', 'exec', this.#name(host), 'nft', commands])
  }

  #name(host: number): string {
    return `${this.#prefix}-${host}`
  }
}
