// Installs dependencies and builds if necessary, so that `npm run demo` and `npm test` work in a fresh clone.
// With --demo, it installs only what is needed to bundle and run the package. Some test dependencies warn on Node.js 20.
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** The bundler, and the libraries that the dashboard's page imports. */
const BUNDLE_DEPENDENCIES = ['vite', 'preact', 'd3-force', 'uplot']

function run(command, cwd) {
  // On Windows, npm is a batch file, which only a shell can run.
  const { status } = spawnSync(command, { cwd, shell: true, stdio: 'inherit' })
  if (status !== 0) process.exit(status ?? 1)
}

/** Installs part of the lockfile. npm has no option for that, so this gives it a smaller manifest in another directory. */
function installOnly(dependencies) {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-install-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ dependencies }))
  for (const file of ['package-lock.json', '.npmrc']) cpSync(file, join(directory, file))

  // Without --legacy-peer-deps, npm would keep the optional peers of Vite that other tools have added to the lockfile.
  run('npm ci --include=dev --legacy-peer-deps --ignore-scripts --no-bin-links', directory)
  cpSync(join(directory, 'node_modules'), 'node_modules', { recursive: true })
}

const isInstalled = (name) => existsSync(`node_modules/${name}/package.json`)
const isBuilt = () => existsSync('dist/cli/main.js')

if (isInstalled('vitest')) {
  if (!isBuilt()) run('npm run build')
} else if (!process.argv.includes('--demo')) {
  // This also builds. The build needs devDependencies, which npm omits under NODE_ENV=production.
  run('npm ci --include=dev')
} else {
  const { dependencies, devDependencies } = JSON.parse(readFileSync('package.json', 'utf8'))
  if (!isBuilt() || !Object.keys(dependencies).every(isInstalled)) {
    const tools = BUNDLE_DEPENDENCIES.map((name) => [name, devDependencies[name]])
    installOnly({ ...dependencies, ...Object.fromEntries(tools) })
    // This is `npm run build` without the type declarations.
    run('node node_modules/vite/bin/vite.js build web --logLevel warn')
    run('node scripts/bundle.mjs')
  }
}
