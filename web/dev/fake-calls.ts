import type { CallsView, ModuleView, ResponseView } from '../../src/observe/schema/view.ts'

/** The slowest target comes first. */
export const FAKE_RESPONSES: readonly ResponseView[] = [
  {
    kind: 'module',
    name: 'payments.charge',
    callers: 3,
    rate: 12,
    errors: 0.08,
    timeouts: 0.02,
    meanMs: 289,
    p99Ms: 5000,
  },
  {
    kind: 'rpc',
    name: 'Elixir.Shop.Accounts.get_user',
    callers: 2,
    rate: 48,
    errors: 0,
    timeouts: 0,
    meanMs: 6.2,
    p99Ms: 25,
  },
  { kind: 'actor', name: 'Room.join', callers: 3, rate: 210, errors: 0, timeouts: 0, meanMs: 2.1, p99Ms: 10 },
  { kind: 'module', name: 'pricing.quote', callers: 3, rate: 1830, errors: 0, timeouts: 0, meanMs: 0.7, p99Ms: 2.5 },
]

/** Modules and an actor class on the given providers. */
export function fakeCalls(nodes: readonly string[]): CallsView {
  const fakeModule = (name: string, methods: string[], rate: number, p99Ms: number, errors = 0): ModuleView => {
    const load = { errors, canceled: 0, meanMs: p99Ms / 3, p99Ms }
    return {
      name,
      isActor: name === 'Room',
      methods: methods.map((name) => ({ ...load, name, providers: nodes.length, rate: rate / methods.length })),
      providers: nodes.map((node) => ({ ...load, node, rate: rate / nodes.length })),
    }
  }

  const modules = [
    fakeModule('Room', ['join', 'leave'], 420, 5),
    fakeModule('payments', ['charge'], 12, 500, 0.08),
    fakeModule('pricing', ['quote'], 1830, 1),
  ]
  return { responses: FAKE_RESPONSES, modules, total: modules.length }
}
