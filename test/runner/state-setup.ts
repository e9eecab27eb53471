// A child process does not know that it runs in a test, so its stores default to the user's state directory. Each test
// gets an empty one instead. Concurrent tests share their file's, because they also share the environment.
import { randomUUID } from 'node:crypto'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeEach, inject } from 'vitest'
import { leftovers } from '../support/leftovers.ts'

const newStateHome = (): string => join(inject('stateRoot'), randomUUID())
const ofFile = newStateHome()
process.env.XDG_STATE_HOME = ofFile

beforeEach(async ({ task }) => {
  process.env.XDG_STATE_HOME = task.concurrent ? ofFile : newStateHome()
  // A static import would load the clock before a file can mock it.
  const { forgetStall } = await import('../../src/base/process-stall.ts')
  if (!task.concurrent) forgetStall()
})

afterAll(() => {
  for (const path of leftovers) rmSync(path, { force: true, recursive: true })
  leftovers.clear()
})
