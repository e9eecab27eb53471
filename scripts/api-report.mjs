// Compares the public API of the built package with api/*.api.md, so that every change to it shows up in review.
// Each entry point has a report. The check also fails if a public declaration reaches a class that is not exported.
// Usage: node scripts/api-report.mjs [--update]
import { mkdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { CompilerState, Extractor, ExtractorConfig } from '@microsoft/api-extractor'
import { findLeakedClasses } from './api-leaks.mjs'

const path = (relative) => fileURLToPath(new URL(`../${relative}`, import.meta.url))
const isUpdate = process.argv.includes('--update')

const entries = Object.entries(JSON.parse(readFileSync(path('package.json'), 'utf8')).exports)
  .filter(([entry]) => entry !== './package.json')
  .map(([entry, targets]) => ({
    name: entry.replace('.', 'tsunagi').replaceAll(/[/.]/g, '-'),
    types: path(targets.default.types),
  }))

const cache = path('node_modules/.cache/api')
mkdirSync(cache, { recursive: true })
const compilerOptions = { target: 'esnext', module: 'nodenext', types: ['node'], strict: true, skipLibCheck: true }
const ignore = { default: { logLevel: 'none' } }

function configFor({ name, types }) {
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
      },
      messages: { extractorMessageReporting: ignore, tsdocMessageReporting: ignore },
    },
  })
}

const entryFiles = entries.map(({ types }) => types)
const configs = entries.map(configFor)
const compilerState = CompilerState.create(configs[0], { additionalEntryPoints: entryFiles })
const options = {
  compilerState,
  localBuild: isUpdate,
  printApiReportDiff: true,
  messageCallback(message) {
    message.handled = message.logLevel === 'info' && message.messageId === 'console-preamble'
  },
}

const failed = configs.filter((config) => !Extractor.invoke(config, options).succeeded)
if (failed.length > 0) {
  console.error('The public API has changed. If that is intended, run npm run api -- --update and commit the result.')
  process.exitCode = 1
}

const leaks = findLeakedClasses(compilerState.program, entryFiles)
if (leaks.length > 0) {
  console.error(`Public declarations reach internal classes:\n${leaks.map((chain) => `  ${chain}`).join('\n')}`)
  console.error('Publish an interface instead, or mark the member @internal, which removes it from the declarations.')
  process.exitCode = 1
}
