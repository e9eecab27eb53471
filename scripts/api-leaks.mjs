import { createRequire } from 'node:module'

// TypeScript 7 has no compiler API, so this borrows API Extractor's compiler.
const ts = createRequire(import.meta.resolve('@microsoft/api-extractor'))('typescript')

/**
 * Finds the classes that a public declaration reaches, although no entry point exports them.
 *
 * @param {import('typescript').Program} program
 * @param {string[]} entryFiles the declaration files of the entry points
 * @returns {string[]} for each class, the shortest chain of declarations that leads to it
 */
export function findLeakedClasses(program, entryFiles) {
  const checker = program.getTypeChecker()
  const resolve = (symbol) => (symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol)
  const isOwn = (declaration) => !declaration.getSourceFile().fileName.includes('/node_modules/')
  const isTopLevel = (declaration) =>
    ts.isSourceFile((ts.isVariableDeclaration(declaration) ? declaration.parent.parent : declaration).parent ?? {})

  const exported = entryFiles
    .flatMap((file) => checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file))))
    .map(resolve)
  const chains = new Map(exported.map((symbol) => [symbol, [symbol.name]]))
  const leaks = []

  function visit(node, chain) {
    ts.forEachChild(node, (child) => visit(child, chain))
    const named = ts.isIdentifier(node) && checker.getSymbolAtLocation(node)
    const symbol = named && resolve(named)
    if (!symbol || chains.has(symbol) || !symbol.declarations?.some((it) => isOwn(it) && isTopLevel(it))) return

    chains.set(symbol, [...chain, symbol.name])
    if (symbol.flags & ts.SymbolFlags.Class) leaks.push(symbol)
  }

  // A map's iterator also visits the entries that are added meanwhile, which makes this a breadth-first search.
  for (const [symbol, chain] of chains) {
    if (!leaks.includes(symbol)) for (const declaration of symbol.declarations ?? []) visit(declaration, chain)
  }
  return leaks.map((symbol) => chains.get(symbol).join(' > '))
}
