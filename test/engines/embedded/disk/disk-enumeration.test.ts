/**
 * Fails every file operation of one node in turn. By default, the seed selects every 41st trial. Set
 * `TSUNAGI_DISK_STRIDE=1` to run them all.
 *
 * @module-tag long
 * @module-tag isolated
 */
import { expect, it } from 'vitest'
import { readDirectory } from '../../../../src/engines/embedded/disk/disk-reader.ts'
import { Table } from '../../../../src/engines/embedded/replication/log/table.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { FileFault, FileOperation } from '../../../support/faulty-disk.ts'
import { seed } from '../../../support/seed.ts'
import { DiskStage } from './disk-stage.ts'

const STRIDE = Number(process.env.TSUNAGI_DISK_STRIDE ?? 41)
/** Long enough for a stall to be noticed, and for the failover. */
const DETECTION_MS = 13_000
const reader = { read: () => ({ value: 1, shared: true }) }

interface Setup {
  readonly size: number
  readonly hasMembers: boolean
  readonly role: 'loader' | 'follower'
  readonly activity: 'writes' | 'compaction' | 'joining' | 'restarting' | 'leaving'
}

interface Injection {
  readonly index: number
  readonly fault: FileFault
  /** All later operations fail too. */
  readonly isPermanent: boolean
}

class Trial {
  /** The victim's operations during the activity. */
  readonly operations: FileOperation[] = []
  readonly #stage: DiskStage
  readonly #setup: Setup
  readonly #names: string[]
  readonly #stores = new Map<string, Store>()
  readonly #acknowledged: string[] = []
  #victim = ''
  #writes = 0

  constructor(stage: DiskStage, setup: Setup) {
    this.#stage = stage
    this.#setup = setup
    this.#names = [...stage.nodes.keys()]
  }

  async run(injection?: Injection): Promise<void> {
    const stage = this.#stage
    await this.#prepare()
    stage.disk.inject = (operation, path) => {
      if (!path.startsWith(stage.directory(this.#victim))) return undefined
      const index = this.operations.push(operation) - 1
      if (injection === undefined || index < injection.index) return undefined
      return index === injection.index || injection.isPermanent ? injection.fault : undefined
    }
    await this.#act()
    if (injection === undefined) return stage.disk.repair()

    // An election can take fewer operations than in the run that counted them, so the fault may still lie ahead.
    while (this.operations.length <= injection.index && this.#stores.has(this.#victim)) await this.#writeEverywhere()
    this.#checkFiles()
    if (injection.isPermanent || injection.fault === 'hang') await this.#checkDuringFault(injection)
    stage.disk.repair()
    await this.#checkRecovery()
  }

  async #prepare(): Promise<void> {
    const { activity, role } = this.#setup
    this.#stage.disk.freeBytes = 100_000
    for (const name of this.#names) this.#open(name)
    await this.#stage.finish(Promise.all([...this.#stores.values()].map((store) => store.ready())))
    expect(await this.#writeEverywhere()).not.toContain(false)
    this.#victim = this.#names.find((name) => this.#stores.get(name)?.status.role === role) as string
    if (activity !== 'joining' && activity !== 'restarting') return

    // A loader meets a joining peer. Any other victim joins by itself.
    const isPeer = activity === 'joining' && role === 'loader'
    const name = (isPeer && this.#names.find((it) => it !== this.#victim)) || this.#victim
    await this.#stage.finish(this.#take(name).close())
    if (activity === 'restarting') return
    this.#stage.wipe(name)
    if (this.#stores.size === 0) this.#acknowledged.length = 0
  }

  async #act(): Promise<void> {
    const { activity } = this.#setup
    const stage = this.#stage
    for (const name of this.#names) if (!this.#stores.has(name)) this.#open(name)

    if (activity === 'leaving') {
      const writes = [...this.#stores.values()].map((store) => this.#write(store))
      this.#take(this.#victim)
      await stage.finish(Promise.all([...writes, stage.nodes.get(this.#victim)?.leave()]))
      return
    }

    if (activity === 'compaction') {
      const store = this.#stores.get(this.#victim) as Store
      const burst = Array.from({ length: 12 }, () => store.put('filler', Buffer.alloc(2000)))
      await stage.finish(Promise.allSettled([...burst, this.#write(store)]))
    }
    await this.#writeEverywhere()
  }

  /** Writes succeed wherever they would after a crash of the victim, and the victim says what is wrong. */
  async #checkDuringFault({ fault, isPermanent }: Injection): Promise<void> {
    const { activity, hasMembers, role, size } = this.#setup
    await this.#writeEverywhere()
    if (fault === 'hang') await this.#stage.pass(DETECTION_MS)
    const results = await this.#writeEverywhere()
    this.#checkFiles()

    const victim = this.#stores.get(this.#victim)
    // A member that has lost its directory needs both other members to recover.
    const isRecovering = [...this.#stores.values()].some((it) => it !== victim && it.status.role === 'recovering')
    // Until the joining node's promotion is committed, the old voters need the loader, and either outcome is right.
    const isPromoting = activity === 'joining' && role === 'loader' && size >= 2 && (size === 2 || hasMembers)
    if (size >= 2 && !isRecovering && !isPromoting) expect(results).not.toContain(false)
    else if (isPermanent && (isRecovering || !isPromoting)) expect(results).not.toContain(true)

    if (victim === undefined || !(isPermanent || results.includes(false))) return
    // A store that could not be founded has had no `failed` event, and fails its calls instead.
    const failure = victim.status.failure ?? (await this.#stage.finish(victim.ready().catch((error) => error)))
    expect(failure).toMatchObject({ code: 'ERR_STORE_DISK' })
    expect(this.#stage.cluster.lines('warn', this.#stage.directory(this.#victim))).not.toEqual([])
  }

  async #checkRecovery(): Promise<void> {
    const stage = this.#stage
    await stage.pass(0)
    if (this.#setup.activity === 'leaving') await stage.startNode(this.#victim)
    if (!this.#stores.has(this.#victim)) this.#open(this.#victim)
    const stores = [...this.#stores.values()]
    await stage.until(() => stores.every(({ status }) => status.failure === undefined && status.loader !== undefined))
    expect(await this.#writeEverywhere('all')).not.toContain(false)
    await stage.until(() => stores.every((store) => this.#acknowledged.every((key) => store.has(key))))

    await stage.finish(Promise.all(stores.map((store) => store.close())))
    this.#checkFiles(this.#setup.size)
    expect(stage.cluster.lines('error', 'dropped')).toEqual([])
  }

  /** Reads the directories as a restart would if all processes were killed now. */
  #checkFiles(copies = 1): void {
    const tables = this.#names.map((name) => {
      const read = () => runToEnd(readDirectory(this.#stage.directory(name), { reader }))
      const { gap, invalid, saved } = this.#stage.disk.bypass(read)
      expect({ gap, isDamaged: invalid?.isIncomplete === false }).toEqual({ gap: undefined, isDamaged: false })
      const table = Table.detached(reader, saved?.state)
      for (const entry of saved?.entries ?? []) table.apply(entry)
      return table.state().entries
    })
    expect(this.#acknowledged.filter((key) => tables.filter((table) => table?.has(key)).length < copies)).toEqual([])
  }

  #open(name: string): void {
    try {
      this.#stores.set(name, this.#stage.open(name, this.#setup.hasMembers ? this.#names : undefined))
    } catch (error) {
      expect(error).toMatchObject({ code: 'ERR_STORE_DISK' })
    }
  }

  #take(name: string): Store {
    const store = this.#stores.get(name) as Store
    this.#stores.delete(name)
    return store
  }

  async #writeEverywhere(durability?: 'all'): Promise<boolean[]> {
    await this.#stage.pass(0)
    return this.#stage.finish(Promise.all([...this.#stores.values()].map((store) => this.#write(store, durability))))
  }

  async #write(store: Store, durability?: 'all'): Promise<boolean> {
    const key = `key${this.#writes++}`
    try {
      await store.put(key, 1, { durability })
      this.#acknowledged.push(key)
      return true
    } catch (error) {
      expect(error).toMatchObject({ code: expect.stringMatching(/^ERR_/) })
      return false
    }
  }
}

async function runTrial(setup: Setup, injection?: Injection): Promise<FileOperation[]> {
  await using stage = await DiskStage.start(['a', 'b', 'c'].slice(0, setup.size))
  const trial = new Trial(stage, setup)
  await trial.run(injection).catch((error: Error) => {
    const operation = trial.operations[injection?.index ?? -1]?.name
    const log = stage.cluster.log.filter(({ text }) => text.includes('store')).map(({ text }) => text)
    error.message = [`${JSON.stringify({ ...injection, operation })}: ${error.message}`, ...log].join('\n')
    throw error
  })
  return trial.operations
}

function* setups(): Iterable<Setup> {
  for (const activity of ['writes', 'compaction', 'joining', 'restarting', 'leaving'] as const) {
    for (const size of [1, 2, 3]) {
      for (const hasMembers of [false, true]) {
        // Two members have no quorum once one has lost its directory.
        if (activity === 'joining' && hasMembers && size === 2) continue
        yield { activity, size, hasMembers, role: 'loader' }
        if (size > 1) yield { activity, size, hasMembers, role: 'follower' }
      }
    }
  }
}

let trials = Math.abs(seed)

it.each([...setups()])(
  'a fault on the $role of $size during $activity loses nothing and is reported (members: $hasMembers)',
  { timeout: 1_200_000 },
  async (setup) => {
    const operations = await runTrial(setup)
    const expected = setup.activity === 'compaction' ? /^rename/ : /^write/
    expect(operations.map(({ name }) => name)).toContainEqual(expect.stringMatching(expected))

    const injections = operations.flatMap(({ isAsync }, index) => {
      const faults: FileFault[] = isAsync ? ['ENOSPC', 'EIO', 'hang'] : ['ENOSPC', 'EIO']
      return faults.flatMap((fault) => [false, true].map((isPermanent) => ({ index, fault, isPermanent })))
    })
    for (const injection of injections) if (trials++ % STRIDE === 0) await runTrial(setup, injection)
    if (STRIDE === 1) process.stdout.write(`${operations.length} operations, ${injections.length} trials\n`)
  },
)
