import { BeamNode } from './beam-node.ts'
import type { MemberProcess } from './member-process.ts'
import type { DemoRunner } from './runner.ts'

const HARU = 'haru@127.0.0.1'
const NATSU = 'natsu@127.0.0.1'
const AKI = 'aki@127.0.0.1'
const FUYU = 'fuyu@127.0.0.1'
const SEASONS = [HARU, NATSU, AKI]
const DEFINE_SUM = "store.define('sum', (a, b) => a + b)"

/** `tsunagi demo`. Each step waits for the events it describes, and throws if they do not happen. */
export class ClusterDemo {
  readonly #runner: DemoRunner
  readonly #dashboardPort: number
  readonly #showDashboard: (url: string) => Promise<void>

  /** @param dashboardPort a free port */
  constructor(runner: DemoRunner, dashboardPort: number, showDashboard: (url: string) => Promise<void>) {
    this.#runner = runner
    this.#dashboardPort = dashboardPort
    this.#showDashboard = showDashboard
  }

  /** Runs all steps. Returns the nodes, which keep running. */
  async run(): Promise<readonly MemberProcess[]> {
    const runner = this.#runner
    await runner.step(
      'start',
      'Three processes start, each with its own node',
      ['They discover each other: topologies: { demo: { strategy: localEpmd() } }'],
      'Barnacle',
    )
    // Start haru first, so that it serves EPMD.
    const haru = await this.#start(HARU)
    const [natsu, aki] = await Promise.all([this.#start(NATSU), this.#start(AKI)])
    const members = [haru, natsu, aki]
    await runner.waitForMesh(members)
    const { url } = await natsu.started()
    if (url !== undefined) await this.#showDashboard(url)

    await this.#shop(haru, natsu, aki)

    await runner.step(
      'publish',
      'Each node publishes a temperature, and receives the readings from all nodes',
      ["node.pubsub('Demo.PubSub').broadcast('temperatures', tuple(atom('temperature'), 21.5))"],
      'KantanCluster',
    )
    await Promise.all(members.map(async (it) => runner.tell(it.name, await it.ask('exchangeTemperatures', SEASONS))))

    await this.#share(haru, natsu, aki)

    const restarted = await this.#recover(haru, natsu, aki)
    await this.#connectBeam(natsu)
    return [restarted, natsu, aki]
  }

  #start(name: string): Promise<MemberProcess> {
    return this.#runner.start(name, name === NATSU ? this.#dashboardPort : undefined)
  }

  async #shop(haru: MemberProcess, natsu: MemberProcess, aki: MemberProcess): Promise<void> {
    await this.#runner.step('call', 'A typed call goes to a node that exposes the module', [
      "node.proxy<Pricing>('pricing').quote('tea', 2)",
    ])
    // For now, haru is the only host. That puts the actor on the node that will be killed.
    await haru.ask('openShop')
    for (const member of [natsu, aki]) {
      this.#runner.tell(member.name, `quote('tea', 2) -> '${await member.ask('quote')}'`)
    }

    await this.#runner.step('actor', 'An actor is one object per id, which any node can call', [
      "node.actor<Cart>('Cart', 'ada').add('tea')",
    ])
    await this.#addToCart(natsu, ['tea'])
    await this.#addToCart(aki, ['tea', 'rice'])
    await Promise.all([natsu, aki].map((it) => it.ask('openShop')))
  }

  async #share(haru: MemberProcess, natsu: MemberProcess, aki: MemberProcess): Promise<void> {
    const runner = this.#runner
    await runner.step(
      'store',
      'The nodes share values: a missing one is computed once',
      ["store.get('forecast', () => 'sunny')", DEFINE_SUM],
      'Clustorage',
    )
    await Promise.all([haru, natsu, aki].map((it) => it.ask('openStore', SEASONS)))
    for (const member of [haru, natsu, aki]) {
      const { isNew, value } = await member.ask('get', 'forecast', '<<"sunny">>')
      runner.tell(member.name, `get('forecast') -> ${unquote(value)}${isNew ? ', computed here' : ''}`)
    }
    await defineSum(runner, haru)
    for (const member of [natsu, aki]) await runSum(runner, member, 1, 4)
  }

  async #recover(haru: MemberProcess, natsu: MemberProcess, aki: MemberProcess): Promise<MemberProcess> {
    const runner = this.#runner
    await runner.step('kill', `haru is killed: kill -9 ${haru.pid}`, [
      'Its EPMD is gone, too. Another node takes over.',
    ])
    await haru.kill()

    for (const member of [natsu, aki]) {
      runner.tell(member.name, `nodedown ${HARU} (${await member.ask('waitForLoss', HARU)})`)
    }
    runner.tell(natsu.name, `still connected to ${(await natsu.ask('peers')).join(', ')}`)

    await runner.step('failover', 'The actor continues on another host, with its state')
    await this.#addToCart(aki, ['tea', 'rice', 'miso'])

    await runner.step(
      'heal',
      'haru is restarted',
      ['Discovery keeps running, so the cluster heals automatically.'],
      'gen_cluster',
    )

    const restarted = await this.#start(HARU)
    await runner.waitForMesh([restarted, natsu, aki])
    await restarted.ask('openShop')
    await Promise.all([restarted.ask('openStore', SEASONS), restarted.ask('exchangeTemperatures', SEASONS)])

    const value = await restarted.ask('waitForValue', 'forecast')
    runner.tell(HARU, `get('forecast') -> ${unquote(value)}, from the other nodes`)
    return restarted
  }

  async #connectBeam(natsu: MemberProcess): Promise<void> {
    const runner = this.#runner
    await runner.step(
      'beam',
      'An Elixir or Erlang node joins, and calls a GenServer on natsu',
      [],
      'interconnect_nodes',
    )
    const fuyu = await BeamNode.start({ ...runner.options, name: FUYU, counter: NATSU }, (node) => runner.add(node))
    if (fuyu === undefined) return runner.tell(FUYU, 'skipped: neither `elixir` nor `erl` is installed')
    runner.tell(FUYU, `${fuyu.language} without any libraries: ${fuyu.call} -> ${await fuyu.printed('called')}`)
    await natsu.ask('waitForNodes', [FUYU])
    runner.tell(NATSU, `connected to ${FUYU}`)
  }

  /** Adds the last of `items`, and checks that the cart then has all of them. */
  async #addToCart(caller: MemberProcess, items: readonly string[]): Promise<void> {
    const item = items.at(-1) as string
    const cart = await caller.ask('addToCart', item)
    if (!cart.startsWith(`${items.join(', ')} at `)) throw new Error(`expected ${items} in the cart, got ${cart}`)
    this.#runner.tell(caller.name, `add('${item}') -> '${cart}'`)
  }
}

async function defineSum(runner: DemoRunner, member: MemberProcess): Promise<void> {
  await member.ask('defineSum')
  runner.tell(member.name, "define('sum') -> ok")
}

/** Runs the stored function, and checks its result. */
async function runSum(runner: DemoRunner, member: MemberProcess, a: number, b: number): Promise<void> {
  const value = await member.ask('sum', a, b)
  if (value !== a + b) throw new Error(`sum on ${member.name}: expected ${a + b}, got ${value}`)
  runner.tell(member.name, `run('sum', [${a}, ${b}]) -> ${value}`)
}

/** Converts `<<"sunny">>` to `'sunny'`. */
function unquote(term: string): string {
  return term.replace(/^<<"(.*)">>$/, "'$1'")
}

const APP1 = 'app1@127.0.0.1'
const APP2 = 'app2@127.0.0.1'
const APP3 = 'app3@127.0.0.1'
const APP4 = 'app4@127.0.0.1'
const APPS = [APP1, APP2, APP3, APP4]

/** `tsunagi demo store`: a store with a fixed loader, which is killed and restarted. */
export async function runStoreDemo(runner: DemoRunner): Promise<void> {
  const start = async (name: string): Promise<MemberProcess> => {
    const member = await runner.start(name)
    await member.ask('openStore', APPS, { loader: APP1 })
    return member
  }
  const get = async (member: MemberProcess, mustCompute: boolean): Promise<void> => {
    const { isNew, value } = await member.ask('get', 'hello', 'world')
    const text = `get('hello') -> ${value}${isNew ? ', computed here' : ''}`
    if (value !== 'world' || isNew !== mustCompute) throw new Error(`unexpected result on ${member.name}: ${text}`)
    runner.tell(member.name, text)
  }
  const peek = async (member: MemberProcess, key: string): Promise<void> => {
    runner.tell(member.name, `peek('${key}') -> ${await member.ask('waitForValue', key)}`)
  }

  const loader = 'app1 is the loader: the primary that orders all writes.'
  await runner.step('start', 'Three nodes share a store', [loader], 'Clustorage')
  const app1 = await start(APP1)
  const app2 = await start(APP2)
  const app3 = await start(APP3)
  await runner.waitForMesh([app1, app2, app3])

  await runner.step('get', "store.get('hello', () => atom('world'))", [
    'One node computes the value. All others get it.',
  ])
  await get(app2, true)
  await get(app1, false)
  await get(app3, false)

  await runner.step('call', DEFINE_SUM, ['Each node gets the source of the function and runs it locally.'])
  await defineSum(runner, app3)
  await runSum(runner, app2, 1, 4)
  await runSum(runner, app1, 31, 82)

  await runner.step('late', 'A fourth node joins later', ['It gets all values before it is ready.'])
  const app4 = await start(APP4)
  await get(app4, false)
  await runSum(runner, app4, 2, 3)

  await runner.step('kill', 'app1 is killed with SIGKILL', [
    'No other node takes over, because app1 is configured as the only loader.',
  ])
  await app1.kill()
  await Promise.all([app2, app3, app4].map((it) => it.ask('waitForLoss', APP1)))
  await get(app2, false)
  const refusal = await app3.ask('put', 'more', '1').catch((error: Error) => error.message)
  if (typeof refusal !== 'string') throw new Error('a write succeeded without the loader')
  runner.tell(APP3, `put('more', 1) -> ${refusal.replace(/^.*?: /, '')}`)

  await runner.step('heal', 'app1 is restarted', [
    'The demo keeps its stores in memory, so app1 gets the values from the other nodes.',
  ])
  const restarted = await start(APP1)
  await peek(restarted, 'hello')
  await app3.ask('put', 'more', '1')
  runner.tell(APP3, "put('more', 1) -> ok")
  await Promise.all([restarted, app2, app3, app4].map((it) => peek(it, 'more')))
}
