// Installs dependencies and builds if necessary, so that `npm run demo` and `npm test` work in a fresh clone.
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'

function npm(command) {
  // On Windows, npm is a batch file, which only a shell can run.
  const { status } = spawnSync(`npm ${command}`, { shell: true, stdio: 'inherit' })
  if (status !== 0) process.exit(status ?? 1)
}

// The build needs devDependencies, which npm omits under NODE_ENV=production.
if (!existsSync('node_modules/vitest')) npm('ci --include=dev')
if (!existsSync('dist/cli/main.js')) npm('run build')
