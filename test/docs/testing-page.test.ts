/**
 * @module-tag build
 * @module-tag slow
 */
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'
import { blocksOf, top } from './pages.ts'

describe('docs/start/testing.md', () => {
  it('shows tests that pass and let their process exit', async () => {
    const examples = blocksOf('docs/start/testing.md').map(({ text }) => text)
    const env = { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'c' }
    await using child = startNodeProcess(['--input-type=module', '-e', examples.join('\n')], { cwd: top, env })

    expect(await child.exited, child.output.join('\n')).toEqual({ code: 0, signal: null })
    expect(child.output.join('\n')).toMatch(/pass 2$/m)
  })
})
