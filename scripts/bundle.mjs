// Bundles the package into a few files, after `tsc` has written the declarations. Node.js loads a dozen files in a
// third of the time that it needs for four hundred. Modules loaded with `import()` get separate chunks. Nothing is
// minified or renamed.
//
// There is a single CommonJS build, so that `import`, `require` and Jest get the same classes. Each entry point also
// has an ES module wrapper that exports the same names.
import { appendFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build, normalizePath } from 'vite'

const top = fileURLToPath(new URL('..', import.meta.url))
const manifest = JSON.parse(readFileSync(`${top}package.json`, 'utf8'))

/** The package's entry points, such as `store/index`. */
const entries = Object.values(manifest.exports)
  .filter((it) => typeof it === 'object')
  .map((it) => /^\.\/dist\/(.*)\.js$/.exec(it.default.default)[1])

/** The CLI, and the files that Next.js loads by their paths. */
const programs = ['cli/main', 'adapters/next/incremental-handler', 'adapters/next/use-cache-handler']

/** Worker thread scripts, each bundled into one file, keyed by their names in `src/base/thread-programs.ts`. */
const threads = {
  epmd: 'erlang/epmd/worker',
  functions: 'store/functions/worker',
  exitNotice: 'base/exit-notice/worker',
}

/**
 * Small libraries that are part of the build rather than dependencies. The workers must run without `node_modules`, and Jest
 * cannot require an ES module.
 */
const inlined = ['fastest-levenshtein', 'tinyqueue']

// The script behind `Tsunagi.JS`. It is committed with the Elixir package, so that Elixir users do not need npm.
const banner = '// Generated from src/elixir/serve/worker.ts by `npm run build`. Do not edit.'
await bundle({ 'hex/worker': 'elixir/serve/worker' }, { codeSplitting: false, entryFileNames: '[name].cjs', banner })

const texts = {}
for (const [name, program] of Object.entries(threads)) {
  const output = await bundle({ [`threads/${name}`]: program }, { codeSplitting: false })
  texts[name] = output[0].code
}
// Tests that run from source need only the scripts above.
if (process.argv.includes('--workers')) process.exit()

// Loading a file has a fixed cost, so these entry points each share a chunk with all that they import.
const groups = Object.entries({ term: 'erlang/term/index.ts', core: 'index.ts' }).map(([name, file]) => ({
  name,
  test: (id) => normalizePath(id) === normalizePath(`${top}src/${file}`),
}))
const codeSplitting = { groups }

const chunks = await bundle(
  Object.fromEntries([...entries, ...programs].map((name) => [name, name])),
  { codeSplitting },
  [
    // Files that a module reads from the package directory when run from source are inlined into the build.
    replace('base/thread-programs.ts', `export const threadPrograms = ${JSON.stringify(texts)}`),
    replace('base/version.ts', `export const version = ${JSON.stringify(manifest.version)}`),
    replace('observe/http/page-files.ts', `export const pageFiles = ${JSON.stringify(pageFiles())}`),
  ],
)

write('package.json', '{ "type": "commonjs" }\n')
for (const entry of entries) {
  const name = entry.split('/').at(-1)
  const names = chunks.find(({ fileName }) => fileName === `${entry}.js`).exports.join(', ')
  write(`${entry}.mjs`, `import tsunagi from './${name}.js'\n\nexport const { ${names} } = tsunagi\n`)
  write(`${entry}.d.mts`, `export * from './${name}.js'\n`)
}

// A program that imports only `tsunagi` gets objects whose types other entry points export, such as a subscription. To
// emit declarations for them, TypeScript must have loaded those entry points.
const referenced = ['cluster', 'pubsub', 'store']
for (const [file, extension] of Object.entries({ 'index.d.ts': 'js', 'index.d.mts': 'mjs' })) {
  appendFileSync(join(top, 'dist', file), referenced.map((it) => `import './${it}/index.${extension}'\n`).join(''))
}

function write(name, text) {
  writeFileSync(join(top, 'dist', name), text)
}

/**
 * Emits CommonJS that any bundler accepts, whatever its output format:
 *
 * - Node.js built-ins come from `getBuiltinModule`, because esbuild's ESM output cannot call `require`.
 * - Our own packages are required, since Jest has no `import()`.
 * - Optional packages are imported inside `try`, which tells bundlers that they may be missing.
 * - Packages whose classes an adapter extends are loaded with the native `require`, which bundlers follow.
 *
 * @returns {import('vite').Plugin}
 */
function forBundlers() {
  const ours = Object.keys(manifest.dependencies)
  return {
    name: 'for bundlers',
    enforce: 'pre',
    transform: (code) => code.replace('const require = createRequire(import.meta.url)\n', ''),
    renderChunk: (code) => ({
      code: code
        .replaceAll(/\brequire\(("node:[^"]+")\)/g, 'process.getBuiltinModule($1)')
        .replaceAll(/\bimport\("([^"]+)"\)/g, (_import, name) => {
          if (name.startsWith('node:')) return `Promise.resolve(process.getBuiltinModule("${name}"))`
          if (ours.includes(name)) return `Promise.resolve().then(() => require("${name}"))`
          return `(async () => { try { return await import("${name}") } catch (error) { throw error } })()`
        }),
      map: null,
    }),
  }
}

/**
 * Chunks export their bindings through getters, in case they change. That adds a call to each use from another chunk, so
 * that the speed of hot paths would depend on how the code happens to be split. This exports constants as plain values.
 *
 * @returns {import('vite').Plugin}
 */
function constantExports() {
  const getter =
    /^Object\.defineProperty\(exports, ["']([\w$]+)["'], \{\s*enumerable: true,\s*get: function ?\(\) \{\s*return ([\w$]+);\s*\}\s*\}\);/gm
  const mutable = new Set()
  return {
    name: 'constant exports',
    transform(code) {
      for (const [, name] of code.matchAll(/^export let (\w+)/gm)) mutable.add(name)
    },
    renderChunk(code) {
      const declarations = code.matchAll(/^(?:var|const|(?:async )?function) ([\w$]+)(?: =|\()/gm)
      const initialized = new Set(Array.from(declarations, ([, name]) => name))
      // The bundler resolves a conflict between names with a suffix such as `$1`.
      const isConstant = (name) => initialized.has(name) && !mutable.has(name.replace(/\$\d+$/, ''))
      const toValue = (original, name, local) => (isConstant(local) ? `exports.${name} = ${local};` : original)
      return { code: code.replaceAll(getter, toValue), map: null }
    },
  }
}

/**
 * Puts the license of each inlined library above its code, as the licenses require.
 *
 * @returns {import('vite').Plugin}
 */
function withLicenses() {
  return {
    name: 'with licenses',
    transform(code, id) {
      const name = inlined.find((it) => normalizePath(id).includes(`/node_modules/${it}/`))
      if (name === undefined) return undefined
      const folder = join(top, 'node_modules', name)
      const license = readdirSync(folder).find((file) => file.startsWith('LICENSE'))
      return { code: `/*! ${name}\n\n${readFileSync(join(folder, license), 'utf8')}*/\n${code}`, map: null }
    },
  }
}

async function bundle(names, output, plugins = []) {
  const result = await build({
    root: top,
    configFile: false,
    logLevel: 'warn',
    publicDir: false,
    plugins: [...plugins, withLicenses(), forBundlers(), constantExports()],
    ssr: { noExternal: inlined },
    build: {
      ssr: true,
      target: 'es2023',
      outDir: `${top}dist`,
      emptyOutDir: false,
      minify: false,
      rolldownOptions: {
        input: Object.fromEntries(Object.entries(names).map(([file, name]) => [file, `${top}src/${name}.ts`])),
        // Vite would replace an optional package that is not installed with a stub that throws.
        external: [...Object.keys(manifest.peerDependencies), 'next/cache'],
        treeshake: false,
        checks: { bundlerTimings: false },
        // An entry point exports only its public names, not internals that other chunks import from it.
        preserveEntrySignatures: 'strict',
        output: {
          format: 'cjs',
          entryFileNames: '[name].js',
          chunkFileNames: 'chunks/[name]-[hash].js',
          // Strip comments, which would slow down every load. The declarations and sources still have them.
          comments: { legal: true, annotation: false, jsdoc: false },
          ...output,
        },
      },
    },
  })
  return result.output
}

/** @returns {import('vite').Plugin} */
function replace(file, code) {
  const path = normalizePath(`${top}src/${file}`)
  let isUsed = false
  return {
    name: `replace ${file}`,
    enforce: 'pre',
    load(id) {
      if (normalizePath(id) !== path) return undefined
      isUsed = true
      return { code, map: null }
    },
    buildEnd(error) {
      if (!error && !isUsed) throw new Error(`${path} was not replaced, so the build would lack its contents`)
    },
  }
}

/** The dashboard's static files by name, base64-encoded. */
function pageFiles() {
  const folder = join(top, 'dist', 'web')
  const files = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((it) => it.isFile())
  return Object.fromEntries(
    files.map(({ parentPath, name }) => {
      const path = join(parentPath, name)
      return [normalizePath(relative(folder, path)), readFileSync(path, 'base64')]
    }),
  )
}
