/** The number of nodes in one process. Each node knows only the first. */
export const meshSize = 50
/** A larger mesh, to show how the number of connection attempts grows. */
export const largeMeshSize = 100

/**
 * Measures the time to a full mesh, and the process's idle load afterward.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @param {number} ms how long it is watched; 0: not at all
 * @returns {Promise<Record<string, number>>}
 */
export async function runMesh(stage, ms) {
  const endpoint = stage.node('mesh')
  try {
    const { ms: formed, dials } = await endpoint.ask('form', meshSize, stage.cookie, await stage.epmd())
    if (ms === 0) return { ms: formed, dials }
    const { percent } = await endpoint.ask('idle', ms)
    return { ms: formed, dials, 'processor %': percent }
  } finally {
    await endpoint.close()
  }
}

/**
 * Measures the time that a large mesh takes to form, and the number of connection attempts.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @returns {Promise<Record<string, number>>}
 */
export async function runLargeMesh(stage) {
  const endpoint = stage.node('mesh')
  try {
    return await endpoint.ask('form', largeMeshSize, stage.cookie, await stage.epmd())
  } finally {
    await endpoint.close()
  }
}

/**
 * Counts the messages that all nodes send when one more node joins the large mesh.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @returns {Promise<Record<string, number>>}
 */
export async function runJoin(stage) {
  const endpoint = stage.node('mesh')
  try {
    await endpoint.ask('form', largeMeshSize, stage.cookie, await stage.epmd())
    return await endpoint.ask('join')
  } finally {
    await endpoint.close()
  }
}
