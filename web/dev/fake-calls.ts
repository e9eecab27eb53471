import type { CallsView, ModuleView } from '../../src/observe/view.ts'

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
  return { modules, total: modules.length, unmeasured: [] }
}
