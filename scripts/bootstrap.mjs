// Installs dependencies and builds if necessary, so that the README's commands work in a fresh clone.
// Usage: node scripts/bootstrap.mjs [--demo | --tarball [DIRECTORY]]
// With a flag, it installs only what the build needs, because the test dependencies are many, and some warn on Node.js 20.
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

/** The bundler, the libraries that the dashboard's page imports, and those that the build inlines. */
const BUNDLE_DEPENDENCIES = ['vite', 'preact', 'd3-force', 'uplot', 'fastest-levenshtein', 'tinyqueue']

/** The compiler, and the types from which it infers parts of the declarations. */
const DECLARATION_DEPENDENCIES = [
  'typescript',
  '@types/node',
  '@types/express-session',
  '@nestjs/microservices',
  'bullmq',
  'graphql-subscriptions',
  'socket.io-adapter',
]

const { dependencies, devDependencies, version } = JSON.parse(readFileSync('package.json', 'utf8'))

function run(command, options) {
  // On Windows, npm is a batch file, which only a shell can run.
  const { status } = spawnSync(command, { shell: true, stdio: 'inherit', ...options })
  if (status !== 0) process.exit(status ?? 1)
}

/**
 * Installs the runtime dependencies and `tools`. npm has no option to install part of a lockfile, so this gives it a smaller
 * manifest in another directory.
 */
function installWith(tools) {
  const wanted = { ...dependencies, ...Object.fromEntries(tools.map((name) => [name, devDependencies[name]])) }
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-install-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ dependencies: wanted }))
  for (const file of ['package-lock.json', '.npmrc']) cpSync(file, join(directory, file))

  // Without --legacy-peer-deps, npm would keep the optional peers of Vite that other tools have added to the lockfile.
  run('npm ci --include=dev --legacy-peer-deps --ignore-scripts --no-bin-links', { cwd: directory })
  cpSync(join(directory, 'node_modules'), 'node_modules', { recursive: true })
}

const isInstalled = (name) => existsSync(`node_modules/${name}/package.json`)
const isBuilt = () => existsSync('dist/cli/main.js')

function buildWithoutTypes() {
  run('node node_modules/vite/bin/vite.js build web --logLevel warn')
  run('node scripts/bundle.mjs')
}

function prepareTests() {
  if (isInstalled('vitest')) return
  console.log('Installing the development dependencies')
  // npm omits devDependencies under NODE_ENV=production. Its scripts would build, which `npm test` does next. Its warnings
  // are about test dependencies that declare a newer Node.js than 20.
  run('npm ci --include=dev --ignore-scripts --loglevel=error')
}

function prepareDemo() {
  if (isInstalled('vitest')) return isBuilt() || run('npm run build')
  if (isBuilt() && Object.keys(dependencies).every(isInstalled)) return
  installWith(BUNDLE_DEPENDENCIES)
  buildWithoutTypes()
}

/** Writes `tsunagi.tgz`. The name has no version, so that installing it needs no wildcard, which Windows shells do not expand. */
function writeTarball(directory = '.') {
  const tools = [...BUNDLE_DEPENDENCIES, ...DECLARATION_DEPENDENCIES]
  if (![...Object.keys(dependencies), ...tools].every(isInstalled)) installWith(tools)

  rmSync('dist', { recursive: true, force: true })
  // `.ci/package` verifies that the declarations are the same without the optional packages.
  run('node node_modules/typescript/bin/tsc -p tsconfig.build.json --emitDeclarationOnly --noCheck')
  buildWithoutTypes()
  run('npm pack --ignore-scripts --loglevel=warn', { stdio: ['ignore', 'ignore', 'inherit'] })

  const packed = `tsunagi-${version}.tgz`
  const tarball = resolve(directory, 'tsunagi.tgz')
  cpSync(packed, tarball)
  rmSync(packed)
  console.log(`In your project, run: npm install "${tarball}"`)
}

const [, , mode, destination] = process.argv
if (mode === '--tarball') writeTarball(destination)
else if (mode === '--demo') prepareDemo()
else prepareTests()
