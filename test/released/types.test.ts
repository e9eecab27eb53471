/** @module-tag long */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { API, type Symbol as TypeSymbol } from 'typescript/unstable/sync'
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'
import { describeReleased, releasedDirectory } from './build.ts'
import { Compatibility } from './compatible.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))

/** Opaque types, which applications receive and pass back but never construct. */
const made = [
  'Atom',
  'EngineContext',
  'EngineObserver',
  'EpmdDirectory',
  'Exposure',
  'Incoming',
  'ObservedNode',
  'Process',
  'PubSubHost',
  'Recipient',
  'ServerProcess',
  'ServerRef',
  'Store',
  'StoreHost',
  'StoreWatch',
  'StrategyContext',
  'TopologyChanges',
  'Values',
]

/** Internal types that a node passes to its own services. */
const internal = ['DiscoveryHost', 'Foundation', 'NodeCore', 'ServiceHost']

describeReleased('types', () => {
  it('have every export of the released build, and programs written against those compile', () => {
    const exportsOf = (build: string) => JSON.parse(readFileSync(join(build, 'package.json'), 'utf8')).exports
    const entries = Object.keys(exportsOf(releasedDirectory)).filter((entry) => entry !== './package.json')
    const text = entries.map((entry, i) => {
      const from = (build: string) => {
        const { types, default: required } = exportsOf(build)[entry]
        return JSON.stringify(join(build, types ?? required.types).replace(/\.d\.ts$/, '.js'))
      }
      return `import * as then${i} from ${from(releasedDirectory)}\nimport * as now${i} from ${from(top)}\n`
    })
    const compilerOptions = {
      target: 'es2023',
      lib: ['es2023', 'esnext.disposable'],
      module: 'nodenext',
      typeRoots: [join(top, 'node_modules/@types')],
      types: ['node'],
      strict: true,
      skipLibCheck: true,
    }
    using folder = new Folder({
      'tsconfig.json': JSON.stringify({ compilerOptions, files: ['both.mts'] }),
      'both.mts': text.join(''),
    })
    const file = join(folder.path, 'both.mts')
    const api = new API({ cwd: folder.path })
    try {
      const [project] = api.updateSnapshot({ openProjects: [join(folder.path, 'tsconfig.json')] }).getProjects()
      if (project === undefined) throw new Error('the compiler found no project')
      const { checker } = project
      const moduleOf = (name: string): TypeSymbol => {
        const symbol = checker.getSymbolAtPosition(file, text.join('').indexOf(`${name} `))
        if (symbol === undefined) throw new Error(`there is no ${name}`)
        return checker.getAliasedSymbol(symbol)
      }
      const compatibility = new Compatibility(checker, made, internal)
      const problems = entries.flatMap((entry, i) =>
        compatibility.ofModules(moduleOf(`then${i}`), moduleOf(`now${i}`), entry.replace('.', 'tsunagi')),
      )
      expect(problems).toEqual([])
    } finally {
      api.close()
    }
  }, 180_000)
})
