// Simulates two machines with a network link that can be cut. This process and its children run on the first.
import { execFileSync } from 'node:child_process'
import { until } from './clock.mjs'
import { launch } from './servers.mjs'

export const [first, second] = ['10.0.0.1', '10.0.0.2']
const shell = (command) => execFileSync('sh', ['-ec', command], { stdio: ['ignore', 'pipe', 'inherit'] }).toString()

/** Must be called in a new network namespace (`unshare --net`). The setup disappears when the processes exit. */
export async function connectMachines() {
  const { pid } = launch(['unshare', '--net', 'cat'], { stdio: ['pipe', 'ignore', 'inherit'] }) // exits with this process
  const network = (process) => shell(`readlink /proc/${process}/ns/net`)
  await until(() => network(pid) !== network('self'))
  const there = ['nsenter', `--net=/proc/${pid}/ns/net`]
  const onBoth = (command) => {
    shell(command(first, second))
    execFileSync(there[0], [there[1], 'sh', '-ec', command(second, first)])
  }
  shell(`ip link add cable type veth peer name cable netns ${pid}`)
  onBoth((self) => `ip link set lo up; ip addr add ${self}/24 dev cable; ip link set cable up`)

  return {
    /** Starts a command on the second machine. */
    there,
    /** Blocks all traffic, except user requests to the web server on this port of the second machine. */
    cut(port) {
      onBoth(
        (_self, other) => `
        nft add table ip cut
        nft add chain ip cut input '{ type filter hook input priority 0; }'
        nft add rule ip cut input tcp dport ${port} accept
        nft add rule ip cut input tcp sport ${port} accept
        nft add rule ip cut input ip saddr ${other} drop`,
      )
    },
    heal: () => onBoth(() => 'nft delete table ip cut'),
  }
}
