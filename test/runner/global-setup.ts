import { randomInt } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestProject } from 'vitest/node'
import { availableReleases } from '../support/releases.ts'

declare module 'vitest' {
  interface ProvidedContext {
    /** Holds the state directories of `state-setup.ts`, and is removed after the run. */
    stateRoot: string
  }
}

/** Chooses the seed and finds the OTP releases once, before the workers start, and prints them. */
export default function setup(project: TestProject): () => void {
  if (process.env.TSUNAGI_SEED === 'random') {
    process.env.TSUNAGI_SEED = String(randomInt(2 ** 31))
    process.stdout.write(`TSUNAGI_SEED=${process.env.TSUNAGI_SEED}\n`)
  }

  const releases = availableReleases().map(({ title, elixir }) => (elixir ? `${title} (Elixir ${elixir})` : title))
  process.stdout.write(`Real nodes in this run: ${releases.join(', ') || 'no Erlang'}\n`)

  const stateRoot = mkdtempSync(join(tmpdir(), 'tsunagi-state-'))
  project.provide('stateRoot', stateRoot)
  return () => rmSync(stateRoot, { recursive: true, force: true, maxRetries: 3 })
}
