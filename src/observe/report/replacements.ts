import type { AutoNamedProcess } from '../../erlang/peers/auto-named-process.ts'

/** The maximum time for which a replacement process may run alongside the process it replaces. */
const MAX_OVERLAP_MS = 120_000

interface Running extends AutoNamedProcess {
  isReplacement: boolean
}

interface Crashed extends AutoNamedProcess {
  readonly endedAt: number
  isReplaced: boolean
}

/**
 * Tracks, by node name, which crashed processes have been replaced. A process manager starts the replacement either
 * after the crash or shortly before it stops the old process.
 */
export class ReplacementTracker {
  readonly #running = new Map<string, Running>()
  /** Oldest first. */
  readonly #crashed = new Map<string, Crashed>()

  started(node: string, process: AutoNamedProcess): void {
    this.#crashed.delete(node)
    this.#running.set(node, { ...process, isReplacement: false })
    this.#match()
  }

  left(node: string): void {
    this.#running.delete(node)
  }

  crashed(node: string, process: AutoNamedProcess, endedAt: number): void {
    this.#running.delete(node)
    this.#crashed.set(node, { ...process, endedAt, isReplaced: false })
    this.#match()
  }

  forget(node: string): void {
    this.#crashed.delete(node)
  }

  /** Whether the node's crashed process has been replaced. Returns undefined if no crash is recorded for the node. */
  isReplaced(node: string): boolean | undefined {
    return this.#crashed.get(node)?.isReplaced
  }

  #match(): void {
    for (const old of this.#crashed.values()) {
      if (old.isReplaced) continue
      const next = [...this.#running.values()].find((it) => !it.isReplacement && replaces(it, old))
      if (next === undefined) continue
      next.isReplacement = true
      old.isReplaced = true
    }
  }
}

function replaces(it: AutoNamedProcess, { program, startedAt, endedAt }: Crashed): boolean {
  if (it.program !== program) return false
  // Processes that started at about the same time are siblings, not replacements for each other.
  const maxOverlapMs = Math.min(MAX_OVERLAP_MS, (it.startedAt - startedAt) / 4)
  return endedAt - it.startedAt <= maxOverlapMs
}
