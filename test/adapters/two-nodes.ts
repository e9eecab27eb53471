import { Cluster } from '../support/cluster.ts'

/** Two nodes that are connected to each other. */
export async function twoNodes() {
  const cluster = await Cluster.create()
  const a = await cluster.start('a')
  const b = await cluster.join('b')
  await b.ready()
  return { a, b, cluster, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}
