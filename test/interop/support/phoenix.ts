import { readFileSync } from 'node:fs'
import { expect, vi } from 'vitest'
import type { Term } from '../../../src/erlang/term/index.ts'
import type { PubSub } from '../../../src/pubsub/pubsub.ts'
import type { PubSubOptions } from '../../../src/pubsub/pubsub-options.ts'
import type { MessageStream } from '../../../src/pubsub/stream.ts'
import type { OtpNode } from '../../support/otp.ts'
import { type Library, libraryFolder } from '../../support/releases.ts'
import { sees, type TestNode } from '../../support/scene.ts'

export interface PhoenixOptions {
  readonly poolSize?: number
  readonly broadcastPoolSize?: number
  readonly registrySize?: number
}

const channels = new URL('../fixtures/pubsub/channels.ex', import.meta.url)

/** Prepares a node for pub/subs: starts Phoenix.PubSub, and compiles the parts of channels that the tests need. */
export async function loadPhoenix(elixir: OtpNode): Promise<void> {
  await loadLibrary(elixir, 'phoenix_pubsub')
  await elixir.eval('Code.compile_string(source); :ok', { bind: { Source: readFileSync(channels) }, timeout: 60_000 })
}

/** Starts one of Elixir's libraries in a node. */
export async function loadLibrary(elixir: OtpNode, library: Library): Promise<void> {
  await elixir.eval(`
    :ok = :code.add_pathsa(:filelib.wildcard(~c"${libraryFolder}/*/ebin"))
    {:ok, _} = Application.ensure_all_started(:${library})`)
}

/** Starts a pub/sub in an Elixir node. */
export async function startPubSub(elixir: OtpNode, name: string, options: PhoenixOptions = {}): Promise<void> {
  const { poolSize = 1, broadcastPoolSize = poolSize, registrySize = poolSize } = options
  await elixir.eval(`
    {:ok, supervisor} = Supervisor.start_link([{Phoenix.PubSub, name: ${name}, pool_size: ${poolSize},
      broadcast_pool_size: ${broadcastPoolSize}, registry_size: ${registrySize}}],
      strategy: :one_for_one, name: ${name}.Owner)
    Process.unlink(supervisor)`)
}

/**
 * Starts a pub/sub on an Elixir node and on ours, and waits until they discover each other. `unharmed` checks that no
 * Elixir process has been restarted since.
 */
export async function openPubSub(
  elixir: OtpNode,
  node: TestNode,
  name: string,
  { theirs, ...ours }: PubSubOptions & { readonly theirs?: PhoenixOptions } = {},
): Promise<{ pubsub: PubSub; unharmed: () => Promise<void> }> {
  await startPubSub(elixir, name, theirs)
  const before = await workers(elixir, name)
  const pubsub = node.pubsub(name, ours)
  await meet(pubsub, elixir)
  return { pubsub, unharmed: async () => expect(await workers(elixir, name)).toBe(before) }
}

/** Clears messages from earlier tests out of the evaluator's mailbox. */
export async function emptyMailbox(elixir: OtpNode): Promise<void> {
  await elixir.eval('Stream.repeatedly(fn -> receive do _ -> true after 0 -> false end end) |> Enum.find(&(not &1))')
}

/** Stops a pub/sub, and with it the processes that subscribed to it: Elixir's `Registry` links them to itself. */
export async function stopPubSub(elixir: OtpNode, name: string): Promise<void> {
  await elixir.eval(`Supervisor.stop(${name}.Owner)`, { apart: true })
}

/** Waits until an Elixir node and our node see each other's members, and ours has joined all of its groups. */
export async function meet(pubsub: PubSub, elixir: OtpNode): Promise<void> {
  await vi.waitUntil(() => pubsub.nodes().includes(elixir.name), { timeout: 25_000, interval: 20 })
  const [local, remote] = [`node()`, `:"${pubsub.nodeName()}"`].map((node) => membersOf(pubsub.name, node))
  await sees(elixir, `${local} -- ${remote}`, '[]')
}

/** The groups of a pub/sub that a node is a member of, as an Elixir node sees it. */
export async function members(elixir: OtpNode, name: string, node: string): Promise<string[]> {
  const groups = await elixir.evalBytes(`Enum.map_join(${membersOf(name, `:"${node}"`)}, " ", &Atom.to_string/1)`)
  return groups.toString('utf8').split(' ').sort()
}

const membersOf = (name: string, node: string) => `(
  for group <- :pg.which_groups(Phoenix.PubSub),
      String.starts_with?(Atom.to_string(group), "Elixir.${name}.Adapter"),
      pid <- :pg.get_members(Phoenix.PubSub, group),
      node(pid) == ${node},
      do: group)`

/** The scope and worker pids of an Elixir node. If they are unchanged, nothing we sent has crashed them. */
export async function workers(elixir: OtpNode, name: string): Promise<string> {
  const pids = `for(group <- ${membersOf(name, 'node()')}, do: Process.whereis(group))`
  return await elixir.eval(`[Process.whereis(Phoenix.PubSub) | ${pids}] |> Enum.sort()`)
}

/** The evaluator's next message. */
export async function received(elixir: OtpNode): Promise<string> {
  return await elixir.eval('receive do message -> message after 20_000 -> :nothing end', { timeout: 25_000 })
}

/** The next message of a Tsunagi subscription. */
export async function next(stream: MessageStream): Promise<Term> {
  const late = deadline(20_000)
  try {
    const { value, done } = await Promise.race([stream.next(), late.passed])
    if (done === true) throw new Error(`the subscription to ${stream.topic} has ended`)
    return value
  } finally {
    late.cancel()
  }
}

function deadline(ms: number): { readonly passed: Promise<never>; cancel(): void } {
  let timer: NodeJS.Timeout | undefined
  const passed = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`no message came within ${ms} ms`)), ms)
  })
  return { passed, cancel: () => clearTimeout(timer) }
}
