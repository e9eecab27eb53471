/** @module-tag build */
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'
import { blocksOf, top } from './pages.ts'

describe('docs/testing.md', () => {
  it('shows a test that passes and lets its process exit', async () => {
    const [example] = blocksOf('docs/testing.md')
    const env = { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'c' }
    await using child = startNodeProcess(['--input-type=module', '-e', example?.text ?? ''], { cwd: top, env })

    expect(await child.exited, child.output.join('\n')).toEqual({ code: 0, signal: null })
    expect(child.output.join('\n')).toMatch(/pass 1$/m)
  })
})
