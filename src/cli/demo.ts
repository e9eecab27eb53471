import { spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { createServer } from 'node:net'
import { systemClock } from '../base/clock.ts'
import { randomCookie } from '../erlang/peers/access.ts'
import type { DEMOS } from './choices.ts'
import { ClusterDemo, runStoreDemo } from './demo/demos.ts'
import { DemoRunner } from './demo/runner.ts'
import type { OutputOptions } from './output.ts'
import { aborted, onInterrupt, pause } from './wait.ts'

/** The exit code that shells report for a program terminated by SIGINT. */
const EXIT_INTERRUPTED = 130

/** The preferred port of the dashboard. */
const DASHBOARD_PORT = 4040

interface DemoOptions extends OutputOptions {
  readonly once?: boolean
  readonly open: boolean
}

/** Implements `tsunagi demo`. */
export async function demo(what: (typeof DEMOS)[number], options: DemoOptions): Promise<void> {
  const interrupt = onInterrupt()
  const { signal } = interrupt

  // With its own EPMD port, the demo does not interfere with other nodes on this machine.
  const runner = new DemoRunner(options, { cookie: randomCookie(), epmdPort: await freePort(), signal })
  const startedAt = systemClock.now()
  const finish = (): void => {
    const seconds = ((systemClock.now() - startedAt) / 1000).toFixed(1)
    runner.note(`Finished in ${seconds} s. To start your own node, see: tsunagi start --help`)
  }

  let isFinished = false
  try {
    if (what === 'store') {
      await runStoreDemo(runner)
      finish()
      return
    }

    const cluster = new ClusterDemo(runner, await freePort(DASHBOARD_PORT), (url) => show(url, runner, options))
    const members = await cluster.run()
    isFinished = true
    finish()
    if (options.once === true) return

    runner.note(`The cluster runs until Ctrl-C. Kill a node yourself: kill -9 ${members.at(-1)?.pid}`)
    await aborted(signal)
  } catch (error) {
    if (!signal.aborted) throw error
    if (!isFinished) process.exitCode = EXIT_INTERRUPTED
  } finally {
    // Keep handling Ctrl-C until all child processes have exited.
    await runner.close()
    interrupt.release()
  }
}

/** Prints the dashboard URL, and opens it in a browser if a display is available. */
async function show(url: string, runner: DemoRunner, { open, once }: DemoOptions): Promise<void> {
  runner.note(`Watch the cluster in the dashboard: ${url}`)
  if (!open || once === true || !hasDisplay()) return
  // Gives the user time to find the new window.
  if (await openBrowser(url)) await pause(3000, runner.options.signal)
}

/** Commands that open a URL in the default browser. */
const OPENERS: { readonly [platform in NodeJS.Platform]?: readonly [string, ...string[]] } = {
  darwin: ['open'],
  win32: ['cmd', '/c', 'start', ''],
  linux: ['xdg-open'],
}

/** Whether a user is likely to see a browser window on this machine. */
function hasDisplay(): boolean {
  const { env } = process
  if (process.stdout.isTTY !== true || env.CI) return false
  if (process.platform !== 'linux') return OPENERS[process.platform] !== undefined && !env.SSH_CONNECTION
  return Boolean(env.DISPLAY || env.WAYLAND_DISPLAY)
}

/** Returns whether the command could be started; it does not wait for the browser. */
function openBrowser(url: string): Promise<boolean> {
  const [command, ...args] = OPENERS[process.platform] ?? ['xdg-open']
  const child = spawn(command, [...args, url], { stdio: 'ignore', detached: true })
  child.unref()
  return new Promise((resolve) => child.once('error', () => resolve(false)).once('spawn', () => resolve(true)))
}

/**
 * Returns the preferred port if it is free, or else a random free one. Random ports are below the range that systems
 * use for port 0 and outgoing connections, so that they are likely to stay free until they are used.
 */
async function freePort(preferred = randomInt(20_000, 30_000)): Promise<number> {
  // Some systems allow listening on loopback while another program listens on all addresses.
  const isFree = (await canListen(preferred)) && (await canListen(preferred, '127.0.0.1'))
  return isFree ? preferred : await freePort()
}

function canListen(port: number, host?: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen({ port, ...(host === undefined ? {} : { host }) }, () => server.close(() => resolve(true)))
  })
}
