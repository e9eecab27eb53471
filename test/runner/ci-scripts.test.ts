import { spawnSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { expect, test } from 'vitest'

const scripts = [
  ...readdirSync('.ci')
    .filter((name) => name !== 'README.md')
    .map((name) => `.ci/${name}`),
  ...readdirSync('scripts')
    .filter((name) => name.endsWith('.sh'))
    .map((name) => `scripts/${name}`),
  'test/kubernetes/setup.sh',
]

// Bash parses a script as it runs, and a pull request runs only some of them.
test.each(scripts)('%s is valid Bash', (script) => {
  expect(spawnSync('bash', ['-n', script], { encoding: 'utf8' })).toMatchObject({ status: 0, stderr: '' })
})
