// Features that macOS, Windows or an offline machine lack. They are detected rather than inferred from `process.platform`,
// because a sandbox can lack them too, and macOS can be given a second loopback address.
import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import { networkInterfaces } from 'node:os'
import { describeNeeding } from './tools.ts'

/** Whether `/proc` describes this machine's processes and sockets. Under Wine, it describes the Linux host instead. */
export const hasProc = process.platform === 'linux' && existsSync('/proc/net/tcp')

/** Whether a node can tell that another process has exited. On Linux without /proc, that could be in another container. */
export const seesProcesses = hasProc || process.platform !== 'linux'

const hasSecondLoopback = await new Promise<boolean>((resolve) => {
  const server = createServer().on('error', () => resolve(false))
  server.listen(0, '127.0.0.2', () => server.close(() => resolve(true)))
})

export function describeWithProc(body: () => void): void {
  describeNeeding('on Linux', hasProc ? [] : ['/proc'], body)
}

export function describeWithSecondLoopback(body: () => void): void {
  describeNeeding('with a second loopback address', hasSecondLoopback ? [] : ['127.0.0.2'], body)
}

export function describeWithNetwork(body: () => void): void {
  const isOnline = Object.values(networkInterfaces()).some((addresses) => addresses?.some(({ internal }) => !internal))
  describeNeeding('with a network', isOnline ? [] : ['a network interface'], body)
}
