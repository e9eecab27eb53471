// A child process does not know that it runs in a test, so its stores default to the user's state directory. Each test
// gets an empty one instead. Concurrent tests share their file's, because they also share the environment.
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { beforeEach, inject } from 'vitest'

const newStateHome = (): string => join(inject('stateRoot'), randomUUID())
const ofFile = newStateHome()
process.env.XDG_STATE_HOME = ofFile

beforeEach(async ({ task }) => {
  process.env.XDG_STATE_HOME = task.concurrent ? ofFile : newStateHome()
  // A static import would load the clock before a file can mock it.
  const { forgetStall } = await import('../../src/base/process-stall.ts')
  if (!task.concurrent) forgetStall()
})
