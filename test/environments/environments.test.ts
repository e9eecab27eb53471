/** @module-tag long */
// Tests the package as users get it: packed, installed from the tarball, and run by a small program in each
// environment. Bun and Deno are in test/runtimes.
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { read } from '../docs/pages.ts'
import { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))
const programs = fileURLToPath(new URL('./programs/', import.meta.url))

interface Environment {
  readonly files?: Readonly<Record<string, string>>
  readonly build?: string
  /** Runs as both `server` and `client`, or standalone if `once` is set. */
  readonly run: string
  readonly once?: boolean
  readonly env?: Readonly<Record<string, string>>
  /** The bundle is run where no package is installed. */
  readonly bundled?: string
}

/** The packages that the environments need. */
const packages = [
  'typescript@5',
  '@types/node@20',
  'jest@30',
  'sinon@22',
  'esbuild',
  '@swc/core',
  'webpack@5',
  'webpack-cli@6',
  'vite@7',
  'next@16',
  'react@19',
  'react-dom@19',
  'pm2@7',
]
const tsc = 'npx tsc job.ts --strict --target es2022 --types node'
const esbuild = 'npx esbuild --bundle --platform=node --minify --keep-names'
const swc = `
const options = { minify: true, jsc: { target: 'es2022', minify: { compress: true, mangle: true } } }
const { code } = require('@swc/core').transformFileSync('functions.mjs', options)
require('node:fs').writeFileSync('built.mjs', code)`

const environments: Readonly<Record<string, Environment>> = {
  'ES modules': { run: 'node job.mjs' },
  CommonJS: { run: 'node job.cjs' },
  'TypeScript, module commonjs': { build: `${tsc} --module commonjs`, run: 'node job.js' },
  'TypeScript, module node16': { build: `${tsc} --module node16`, run: 'node job.js' },
  'TypeScript, module nodenext, ES modules': {
    files: { 'package.json': '{ "type": "module" }' },
    build: `${tsc} --module nodenext`,
    run: 'node job.js',
  },
  'Jest, without a flag, and with fake timers': { run: 'npx jest --ci', once: true },
  "Sinon's fake timers": { run: 'node fake-timers-sinon.cjs', once: true },
  'esbuild, ES module': {
    build: `${esbuild} job.mjs --format=esm --outfile=out/job.mjs`,
    bundled: 'out',
    run: 'node job.mjs',
  },
  'esbuild, CommonJS': {
    build: `${esbuild} job.cjs --format=cjs --outfile=out/job.cjs`,
    bundled: 'out',
    run: 'node job.cjs',
  },
  webpack: {
    build: 'npx webpack build ./job.mjs --target node --mode production --output-path out',
    bundled: 'out',
    run: 'node main.js',
  },
  'Vite SSR, noExternal': {
    files: { 'vite.config.mjs': 'export default { ssr: { noExternal: true }, build: { ssr: "job.mjs" } }' },
    build: 'npx vite build',
    bundled: 'dist',
    run: 'node job.mjs',
  },
  'Next.js': {
    build: 'npx next build --webpack',
    run: 'node fetch.mjs',
    once: true,
  },
  'workers of node:cluster': { run: 'node workers.mjs', once: true },
  'distributed functions, esbuild with names kept': {
    build: `${esbuild} functions.mjs --format=esm --outfile=out/functions.mjs`,
    bundled: 'out',
    run: 'node functions.mjs',
    once: true,
  },
  'distributed functions, webpack': {
    build: 'npx webpack build ./functions.mjs --target node --mode production --output-path out',
    bundled: 'out',
    run: 'node main.js',
    once: true,
  },
  'distributed functions, swc': {
    files: { 'build.cjs': swc },
    build: 'node build.cjs',
    run: 'node built.mjs',
    once: true,
  },
  'distributed functions, terser with names kept': {
    build: 'npx terser functions.mjs --module --compress --mangle --keep-fnames --output built.mjs',
    run: 'node built.mjs',
    once: true,
  },
  'pm2 start -i 3': { run: 'node pm2.mjs', once: true },
  'worker threads': { run: 'node thread.mjs', once: true },
  'no home directory': { run: 'node job.mjs', env: { HOME: '/nowhere', XDG_CONFIG_HOME: '/nowhere' } },
}

const work = mkdtempSync(join(tmpdir(), 'tsunagi-environments-'))
/** A directory without any installed packages. */
const bundles = mkdtempSync(join(tmpdir(), 'tsunagi-bundles-'))

/** Runs a command line as a user's shell would, without what Vitest puts into the environment. */
function shell(line: string, cwd: string, more: NodeJS.ProcessEnv = {}): OsProcess {
  const { HOME, NODE_EXTRA_CA_CERTS, PATH, npm_config_registry } = process.env
  const inherited = { HOME, NODE_EXTRA_CA_CERTS, PATH, npm_config_registry }
  const env = { ...inherited, CI: 'true', NO_COLOR: '1', NEXT_TELEMETRY_DISABLED: '1', ...more }
  return new OsProcess('bash', ['-c', `exec ${line}`], { cwd, env })
}

beforeAll(async () => {
  await succeeds(`npm pack --ignore-scripts --pack-destination ${work}`, top)
  const tarball = readdirSync(work).find((name) => name.endsWith('.tgz'))
  writeFileSync(join(work, 'package.json'), '{ "private": true }')
  await succeeds(`npm install --no-audit --no-fund --loglevel=error ./${tarball} ${packages.join(' ')}`, work)
}, 300_000)

afterAll(() => {
  for (const folder of [work, bundles]) rmSync(folder, { recursive: true, force: true })
})

it.each(Object.keys(environments))(
  '%s',
  async (name) => {
    const { files = {}, build, run, once, env, bundled } = environments[name] as Environment
    const folder = join(work, name.replace(/\W+/g, '-'))
    const home = join(folder, 'home')
    mkdirSync(home, { recursive: true })
    cpSync(programs, folder, { recursive: true })
    if (name === 'Next.js') cpSync(join(programs, 'next'), folder, { recursive: true })
    writeFileSync(join(folder, 'package.json'), '{ "private": true }')
    for (const [file, text] of Object.entries(files)) writeFileSync(join(folder, file), text)
    if (build !== undefined) await succeeds(build, folder)
    let place = folder
    if (bundled !== undefined) {
      place = join(bundles, name)

      cpSync(join(folder, bundled), place, { recursive: true })
    }
    const where = { HOME: home, TMPDIR: home, ERL_EPMD_PORT: String(await freePort()), ...env }
    if (once === true) {
      expect(await succeeds(run, place, where)).toContain('you said hello')
      return
    }
    await using server = shell(`${run} server`, place, where)
    await server.waitForOutput(/^ready$/)
    expect(await succeeds(`${run} client`, place, where)).toContain('you said hello')
    expect(await server.exited).toEqual({ code: 0, signal: null })
  },
  300_000,
)

it('an ES module bundle serves metrics with the banner that its error and the manual name', async () => {
  cpSync(join(programs, 'metrics.mjs'), join(work, 'metrics.mjs'))
  const run = async (banner: string): Promise<string> => {
    await succeeds(`${esbuild} metrics.mjs --format=esm --outfile=${bundles}/metrics.mjs --banner:js="${banner}"`, work)
    return (await succeeds('node metrics.mjs', bundles)).join('\n')
  }

  const [, banner = ''] = (await run('')).split('Add this banner to the bundle: ')
  expect(banner).toContain('createRequire')
  expect(read('docs/reference/compatibility.md').replace(/\n +(?=\.)/g, '')).toContain(banner)
  expect(await run(banner)).toBe('200')
})

async function succeeds(line: string, cwd: string, env?: NodeJS.ProcessEnv): Promise<string[]> {
  await using child = shell(line, cwd, env)
  const exit = await child.exited
  expect(exit, `${line}\n${child.output.join('\n')}`).toEqual({ code: 0, signal: null })
  return child.output
}
