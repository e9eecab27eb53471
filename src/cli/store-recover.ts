import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { errorMessage, hasCode, TsunagiError } from '../base/errors.ts'
import { isCliNode } from '../base/node-name.ts'
import { printable } from '../base/terminal-text.ts'
import { FOUNDING } from '../engines/embedded/founding/messages.ts'
import { COPIES, type CopyReport, RECOVER } from '../engines/embedded/founding/recovery.ts'
import { atom, tuple } from '../erlang/term/index.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import { StoreError } from '../store/engine/store-error.ts'
import { Version } from '../store/engine/version.ts'
import { type CliNodeOptions, withCliNode } from './cli-node.ts'
import { report } from './output.ts'
import { UsageError } from './usage-error.ts'

const POLL_MS = 50
const LATE_STORES_MS = 3000

interface RecoverOptions extends CliNodeOptions {
  /** Default: every store that has no loader. */
  readonly store?: string
  readonly yes?: boolean
}

interface Copy extends CopyReport {
  readonly node: string
}

/** Implements `tsunagi store recover`. It checks every open store before it changes any. */
export async function recover(target: string, options: RecoverOptions): Promise<void> {
  const { store: only, timeout, yes } = options
  const run = async (cliNode: LocalNode, node: string): Promise<void> => {
    const fetch = (): Promise<Copy[]> => fetchCopies(cliNode, node, timeout)
    const first = await fetch()
    checkNeed(first, node, only)

    const done = new Set<string>()
    const plan = (copies: readonly Copy[]): Copy[] =>
      findLeaderless(copies)
        .filter((store) => !done.has(store) && (only ?? store) === store)
        .map((store) => chooseSource(store, copies))

    for (let sources = plan(first); sources.length > 0; ) {
      if (!yes) {
        await confirm(sources)
        if (!isDeepStrictEqual(plan(await fetch()), sources)) throw changedError()
      }
      for (const source of sources) {
        await recoverFrom(cliNode, source, timeout)
        const { store, missing, isComplete } = source
        done.add(store)
        const result = { store, node: source.node, isEmpty: isEmpty(source), missing, mayHaveLostWrites: !isComplete }
        report(options, result, `recovered ${describe(source)}`)
      }
      sources = only === undefined ? await planLateStores(async () => plan(await fetch()), timeout) : []
    }
  }
  await withCliNode(target, options, run, { mesh: true })
}

/**
 * An application that awaits its first store opens the others, such as its actor and queue stores, only after that
 * store's recovery. They then need time to open on every node, and to find out whether they have a quorum.
 */
async function planLateStores(plan: () => Promise<Copy[]>, timeout: number): Promise<Copy[]> {
  for (const end = performance.now() + timeout; ; ) {
    await sleep(LATE_STORES_MS)
    try {
      return await plan()
    } catch (error) {
      if (!hasCode(error, 'ERR_NO_QUORUM') || performance.now() >= end) throw error
    }
  }
}

/** @throws UsageError unless the operator agrees */
async function confirm(sources: readonly Copy[]): Promise<void> {
  const { stderr: output, stdin: input } = process
  const plan = sources.map((source) => `This would recover ${describe(source)}.`).join('\n')
  if (!input.isTTY) throw new UsageError(plan, 'If the missing nodes are gone for good, add --yes.')

  output.write(`${plan}\nAre the missing nodes gone for good? [y/N] `)
  const lines = createInterface({ input })
  let answer = ''
  for await (answer of lines) break
  // Leaving the loop does not stop the reading, which would keep the process alive.
  lines.close()
  if (!/^y(es)?$/i.test(answer.trim())) throw new UsageError('nothing was changed', 'Start the missing nodes instead.')
}

/** Asks a node, and all that share a store with it, directly or not. Any of them may have the latest log. */
async function fetchCopies(cliNode: LocalNode, first: string, timeout: number): Promise<Copy[]> {
  const nodes = new Set([first])
  const copies: Copy[] = []
  for (const node of nodes) {
    const found = await askCopies(cliNode, node, timeout).catch((cause: unknown) => {
      const message = `${node} may have the latest writes, but does not answer: ${errorMessage(cause)}`
      const advice =
        'Make it reachable, or stop it. If its machine is off, wait until its connections time out, after about a minute'
      throw new StoreError('ERR_NO_QUORUM', `${message}. ${advice}`, { cause })
    })
    copies.push(...found)
    for (const peer of found.flatMap(({ peers }) => peers)) if (!isCliNode(peer)) nodes.add(peer)
  }
  return copies
}

async function askCopies(cliNode: LocalNode, node: string, timeout: number): Promise<Copy[]> {
  await cliNode.connect(node, { timeout })
  if (!internalsOf(cliNode).isOurs(atom(node))) return []
  const json = await cliNode.call({ name: FOUNDING.name, node }, COPIES, { timeout })
  return (JSON.parse(String(json)) as CopyReport[]).map((copy) => ({ ...copy, node }))
}

/** Returns the names of the stores that need a recovery. */
function findLeaderless(copies: readonly Copy[]): string[] {
  const names = [...new Set(copies.map(({ store }) => store))]
  return names.filter((name) => copies.every(({ leader, store }) => store !== name || leader === undefined))
}

/** @throws TsunagiError if no store needs a recovery */
function checkNeed(copies: readonly Copy[], node: string, only: string | undefined): void {
  const chosen = copies.filter(({ store }) => only === undefined || store === only)
  if (chosen.length === 0) {
    throw new TsunagiError('ERR_NOPROC', `${node} has no replicated store${only === undefined ? '' : ` named ${only}`}`)
  }
  if (findLeaderless(chosen).length > 0) return

  const leaders = new Set(
    chosen.flatMap(({ leader, store }) => (leader === undefined ? [] : `${leader} leads ${store}`)),
  )
  throw new TsunagiError('ERR_UNSUPPORTED', `there is nothing to recover: ${[...leaders].join(', ')}`)
}

/** Returns the copy with the latest log. @throws StoreError if continuing it would drop a write that is within reach */
function chooseSource(store: string, all: readonly Copy[]): Copy {
  const copies = all.filter((copy) => copy.store === store)
  const refusal = (reason: string): string => `cannot recover ${store}: ${reason}`
  const isReplaced = ({ storeId = '' }: Copy): boolean => copies.some(({ replaces }) => replaces.includes(storeId))
  const current = copies.filter((copy) => !copy.isSplit && !isReplaced(copy))
  const withData = current.filter((copy) => !isEmpty(copy))
  if (current.length === 0 || new Set(withData.map(({ storeId }) => storeId)).size > 1) {
    const nodes = (current.length === 0 ? copies : withData).map(({ node }) => node).join(', ')
    const remedy = 'Export the directories, and keep only those of one history'
    throw new StoreError('ERR_STORE_SPLIT', refusal(`it has more than one history, on ${nodes}. ${remedy}`))
  }

  const blocked = current.find(({ obstacle }) => obstacle !== undefined)
  if (blocked) throw new StoreError('ERR_NO_QUORUM', refusal(`on ${blocked.node}, ${blocked.obstacle}`))

  const isRunningWithoutIt = (name: string): boolean =>
    all.some(({ node }) => node === name) && !copies.some(({ node }) => node === name)
  const late = current.flatMap(({ missing }) => missing).find(isRunningWithoutIt)
  if (late !== undefined) {
    throw new StoreError(
      'ERR_NO_QUORUM',
      refusal(`the voter ${late} is running, but has not opened it. Wait, or stop it`),
    )
  }

  const byLog = (a: Copy, b: Copy): number => lastOf(b).compare(lastOf(a)) || Number(!b.defect) - Number(!a.defect)
  const [latest] = current.toSorted(byLog) as [Copy]
  // An earlier log may have an outdated set of voters.
  const isComplete = current.some((copy) => copy.last === latest.last && copy.isComplete)
  if (latest.defect === undefined) return { ...latest, isComplete }
  throw new StoreError('ERR_NO_QUORUM', refusal(`${latest.node} has the latest log, but ${latest.defect}`))
}

/** Resolves once the new store is saved, and has a leader. */
async function recoverFrom(cliNode: LocalNode, { last, node, store }: Copy, timeout: number): Promise<void> {
  const answer = await cliNode.call({ name: FOUNDING.name, node }, tuple(RECOVER, store, last), { timeout })
  if (answer !== atom('ok')) throw changedError()

  for (const end = performance.now() + timeout; performance.now() < end; await sleep(POLL_MS)) {
    const copies = await askCopies(cliNode, node, timeout)
    if (copies.some((copy) => copy.store === store && copy.leader !== undefined)) return
  }
  throw new TsunagiError('ERR_TIMEOUT', `${node} is still saving the recovered ${store}`)
}

function changedError(): StoreError {
  return new StoreError('ERR_NO_QUORUM', 'a store has changed since this command looked at it. Run it again')
}

function describe(source: Copy): string {
  const { isComplete, missing, node, store } = source
  if (isEmpty(source)) return printable(`${store} as an empty store on ${node}, because no reachable node has its data`)

  const without = missing.length === 0 ? '' : `, without ${missing.join(', ')}`
  const outcome = isComplete ? 'No acknowledged write is lost' : 'The latest acknowledged writes may be lost'
  return printable(`${store} from the log of ${node}${without}. ${outcome}`)
}

function lastOf({ last }: Copy): Version {
  return Version.parse(last) as Version
}

function isEmpty(copy: Copy): boolean {
  return lastOf(copy).sequence === 0
}
