// Compares the public API of the built package with api/*.api.md, so that every change to it shows up in review.
// Each entry point has a report. One more lists the types that public declarations use, but that no entry point exports.
// Usage: node scripts/api-report.mjs [--update]
import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { CompilerState, Extractor, ExtractorConfig } from '@microsoft/api-extractor'

const path = (relative) => fileURLToPath(new URL(`../${relative}`, import.meta.url))
const isUpdate = process.argv.includes('--update')

const entries = Object.entries(JSON.parse(readFileSync(path('package.json'), 'utf8')).exports)
  .filter(([entry]) => entry !== './package.json')
  .map(([entry, targets]) => ({
    name: entry.replace('.', 'tsunagi').replaceAll(/[/.]/g, '-'),
    types: path(targets.default.types),
  }))

// Every entry point reaches most unexported types. A module that combines all entry points reports each type once.
const combined = { name: 'combined', types: path('dist/combined.d.ts') }
const reexport = ({ types }, i) =>
  `import * as e${i} from ${JSON.stringify(types.replace(/d\.ts$/, 'js'))}; export { e${i} }`
writeFileSync(combined.types, entries.map(reexport).join('\n'))
process.on('exit', () => rmSync(combined.types))

const cache = path('node_modules/.cache/api')
mkdirSync(cache, { recursive: true })
const compilerOptions = { target: 'esnext', module: 'nodenext', types: ['node'], strict: true, skipLibCheck: true }
const ignore = { default: { logLevel: 'none' } }

function configFor({ name, types }, reportOptions) {
  return ExtractorConfig.prepare({
    packageJsonFullPath: path('package.json'),
    configObjectFullPath: undefined,
    configObject: {
      projectFolder: path(''),
      mainEntryPointFilePath: types,
      newlineKind: 'lf',
      compiler: { overrideTsconfig: { compilerOptions, files: entries.map((entry) => entry.types) } },
      apiReport: {
        enabled: true,
        reportFileName: name,
        reportFolder: path('api'),
        reportTempFolder: cache,
        ...reportOptions,
      },
      messages: { extractorMessageReporting: ignore, tsdocMessageReporting: ignore },
    },
  })
}

const configs = entries.map((entry) => configFor(entry))
const compilerState = CompilerState.create(configs[0], {
  additionalEntryPoints: [...entries, combined].map(({ types }) => types),
})
const options = {
  compilerState,
  localBuild: isUpdate,
  printApiReportDiff: true,
  messageCallback(message) {
    message.handled = message.logLevel === 'info' && message.messageId === 'console-preamble'
  },
}

/** The combined report, without the declarations that an entry point's report has. */
function reportUnexported() {
  const config = configFor(combined, { includeForgottenExports: true, reportFolder: cache })
  Extractor.invoke(config, { ...options, localBuild: true, printApiReportDiff: false })

  const blocks = readFileSync(`${cache}/combined.api.md`, 'utf8').split('\n\n')
  const exportLists = blocks.filter((block) => /^declare namespace e\d/.test(block))
  const exported = new Set(exportLists.flatMap((block) => block.match(/(?<=^ {8})\w+/gm)))
  const nameOf = (block) => /^(?:abstract class|class|const|function|interface|type) (\w+)/m.exec(block)?.[1]
  const unexported = blocks.filter((block) => !exportLists.includes(block) && !exported.has(nameOf(block)))
  return unexported.join('\n\n').replaceAll(/^ *\/\/( @public)?( \(undocumented\))?\n/gm, '')
}

function checkUnexported() {
  const file = path('api/unexported-types.api.md')
  const report = reportUnexported()
  if (isUpdate) writeFileSync(file, report)
  if (readFileSync(file, 'utf8') === report) return true

  spawnSync('git', ['--no-pager', 'diff', '--no-index', file, '-'], { input: report, stdio: ['pipe', 2, 2] })
  return false
}

const failed = configs.filter((config) => !Extractor.invoke(config, options).succeeded)
if (!checkUnexported() || failed.length > 0) {
  console.error('The public API has changed. If that is intended, run npm run api -- --update and commit the result.')
  process.exitCode = 1
}
