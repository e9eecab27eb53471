/**
 * @module-tag slow
 * @module-tag build
 */
import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

const BURST = fileURLToPath(new URL('./burst.mjs', import.meta.url))

it.each(['compute', 'service', 'text', 'text with a kept expiry'])(
  'a burst of %s calls is cut off before it fills the heap',
  { tags: ['long'], timeout: 120_000 },
  async (kind) => {
    const { stdout } = await promisify(execFile)(process.execPath, ['--max-old-space-size=128', BURST, kind], {
      timeout: 110_000,
    })
    expect(stdout).toContain('fulfilled,ERR_LIMIT\n')
  },
)
