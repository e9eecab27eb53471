// Runs the `.scenario` files. README.md in this folder describes their commands and notation.
import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { getOrAdd } from '../../../../src/base/maps.ts'
import type { Increment, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import { encode } from '../../../../src/erlang/term/index.ts'
import { describeLog, describeState, describeVoters } from '../simulation/notation.ts'
import { ScriptedCluster } from '../simulation/scripted-cluster.ts'
import type { ScriptedNode } from '../simulation/scripted-node.ts'
import { SimulatedDisk } from '../simulation/simulated-disk.ts'
import { Transcript } from '../simulation/transcript.ts'

/** Long enough for new nodes to choose a leader. */
const FORMATION_MS = 3000
/** The length of a value that fills an append. */
const LARGE_VALUE_LENGTH = 600 * 1024

/** Declares a test for each scenario in the folder of a test file. */
export function testScenarios(testUrl: string): void {
  for (const name of readdirSync(new URL('.', testUrl)).filter((it) => it.endsWith('.scenario'))) {
    const path = fileURLToPath(new URL(name, testUrl))
    // The file is its own snapshot, so `--update` rewrites the output and keeps the script.
    it(`the nodes do what ${name} says`, () => expect(play(readFileSync(path, 'utf8'))).toMatchFileSnapshot(path))
  }
}

/** Runs the commands of a scenario, and returns its text with their actual output. */
export function play(text: string): string {
  const script = new Script()
  const lines = text.split('\n').flatMap((line, index) => {
    if (line.startsWith('  ')) return []
    if (line === '' || line.startsWith('#')) return [line]
    try {
      if (!line.startsWith('> ')) throw new Error('a line must be a comment, a command or indented output')
      return [line, ...script.run(line.slice(2).split(' ')).map((output) => `  ${output}`)]
    } catch (cause) {
      throw new Error(`line ${index + 1} (${line}): ${(cause as Error).message}`, { cause })
    }
  })
  return lines.join('\n')
}

class Script {
  readonly #transcript = new Transcript()
  readonly #cluster = new ScriptedCluster(this.#transcript)
  readonly #disks = new Map<string, SimulatedDisk>()
  readonly #lives = new Map<string, number>()

  run(words: readonly string[]): string[] {
    const isQuiet = words[0] === 'quietly'
    const [command = '', first = '', ...rest] = words.slice(isQuiet ? 1 : 0)
    this.#transcript.detail = isQuiet || command === 'form' ? 'outcomes' : command === 'wait' ? 'news' : 'all'
    this.#execute(command, first, rest)
    this.#cluster.settle()
    return this.#transcript.take()
  }

  #execute(command: string, first: string, rest: readonly string[]): void {
    const cluster = this.#cluster
    const names = first === '' ? [...cluster.nodes.keys()].sort() : first.split(',')
    const [second] = rest
    const others = second?.split(',') ?? [...this.#lives.keys()].filter((name) => !names.includes(name))
    const eachPair = (run: (a: string, b: string) => void): void => {
      for (const a of names) for (const b of first === '' ? names : others) if (a !== b) run(a, b)
    }
    const eachNode = (run: (node: ScriptedNode) => void): void => {
      for (const name of names) cluster.turn(name, run)
    }

    switch (command) {
      case 'start':
        return this.#start(names, rest)
      case 'form':
        this.#start(names, rest)
        cluster.settle()
        cluster.wait(FORMATION_MS)
        return this.#print(names, describeState)
      case 'crash':
        for (const name of names) cluster.crash(name)
        return
      case 'prove':
        return eachPair((ended, told) => this.#prove(ended, told))
      case 'inherit':
        return this.#inherit(first, second ?? '')
      case 'recover':
        return eachNode(({ replica }) => replica.lineage.recover(cluster.now))
      case 'lose-disk':
        for (const name of names) this.#disks.delete(name)
        return
      case 'pause':
      case 'resume':
        for (const name of names) cluster.node(name).isPaused = command === 'pause'
        return
      case 'busy':
        for (const name of names) cluster.node(name).isBusy = true
        return
      case 'leave':
        return eachNode((node) => node.leave(second === undefined ? undefined : parseDuration(second)))
      case 'close':
        return eachNode((node) => node.close())
      case 'stall-disk':
        return eachNode((node) => node.stallDisk())
      case 'fail-disk':
        return eachNode((node) => node.failDisk())
      case 'repair-disk':
        return eachNode((node) => node.repairDisk())
      case 'write':
        return eachNode((node) => this.#write(node, rest))
      case 'wait':
        return cluster.wait(parseDuration(first), second?.split(','))
      case 'cut':
        return eachPair((a, b) => cluster.cut(a, b))
      case 'heal':
        return eachPair((a, b) => cluster.heal(a, b))
      case 'hold':
      case 'release':
        return eachPair((a, b) => cluster.setHeld(a, b, command === 'hold'))
      case 'deliver':
        return eachPair((a, b) => cluster.deliverOne(a, b))
      case 'state':
        return this.#print(names, describeState)
      case 'log':
        return this.#print(names, describeLog)
      case 'voters':
        return this.#print(names, describeVoters)
      default:
        throw new Error('unknown command')
    }
  }

  #start(names: readonly string[], words: readonly string[]): void {
    const given = Object.fromEntries(words.map((word) => [word.split('=')[0], word.split('=')[1] ?? '']))
    const {
      compare,
      disk,
      founder,
      loader,
      log = '100',
      members,
      ...unknown
    } = given as Record<string, string | undefined>
    if (Object.keys(unknown).length > 0) throw new Error(`unknown option ${Object.keys(unknown)}`)
    if (founder !== undefined) this.#cluster.founding.reset()

    for (const name of names) {
      const life = (this.#lives.get(name) ?? 0) + 1
      this.#lives.set(name, life)
      this.#cluster.start(name, {
        members: members?.split(','),
        loader: loader?.split(','),
        logEntries: Number(log),
        compares: compare !== undefined,
        disk: disk === undefined ? undefined : getOrAdd(this.#disks, name, () => new SimulatedDisk()),
        life,
      })
    }
  }

  #prove(ended: string, told: string): void {
    const cluster = this.#cluster
    if (cluster.nodes.has(ended)) throw new Error(`${ended} is still running`)
    const client = `${ended}#${this.#lives.get(ended)}`
    if (cluster.nodes.has(told)) cluster.turn(told, ({ replica }) => replica.peerExited(client, cluster.now))
  }

  /** Takes the replica's steps of an inheritance, between which `Siblings` would retire the directory. */
  #inherit(heir: string, owner: string): void {
    const saved = this.#disks.get(owner)?.load()
    if (saved === undefined || this.#cluster.nodes.has(owner)) throw new Error(`${owner} has no free directory`)
    this.#disks.delete(owner)

    this.#cluster.turn(heir, ({ replica }) => {
      const { client, ids = [] } = replica.lineage.copyOf(saved) ?? {}
      replica.lineage.inherit(saved, () => replica.lineage.addCopyIds(ids, client, () => {}))
    })
  }

  #write(node: ScriptedNode, words: readonly string[]): void {
    const durability = (['local', 'all'] as const).find((it) => words.includes(it)) ?? 'majority'
    for (const word of words) {
      if (word !== durability && word !== 'large') node.submit(parseWrite(word, words.includes('large')), durability)
    }
  }

  #print(names: readonly string[], describe: typeof describeState): void {
    for (const name of names) this.#cluster.report(name, describe(this.#cluster.node(name).replica))
  }
}

function parseWrite(word: string, isLarge: boolean): Operation | Increment {
  const [, key, operator, text = ''] = /^(\w+)(\+?=)(\w*)$/.exec(word) ?? []
  if (key === undefined) throw new Error(`${word} is not a write`)
  if (operator === '+=') return { kind: 'increment', key, by: Number(text), ttl: undefined, stale: 0 }

  const bytes = text === '' ? undefined : encode(text.padEnd(isLarge ? LARGE_VALUE_LENGTH : 0))
  return { kind: 'write', writes: [{ key, bytes, ttl: undefined, stale: 0, expected: undefined }] }
}

function parseDuration(word: string): number {
  const [, amount, unit] = /^(\d+)(ms|s)$/.exec(word) ?? []
  if (amount === undefined) throw new Error(`${word} is not a duration`)
  return Number(amount) * (unit === 's' ? 1000 : 1)
}
