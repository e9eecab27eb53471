// A sandboxed processor that opens a queue itself. The job's data is the options of its node.
const { Queue } = require('bullmq')
const { createTsunagiBackend } = require('../../../dist/adapters/bullmq/index.js')
const { startNode } = require('../../../dist/index.js')

module.exports = async ({ data, queueName }) => {
  const node = await startNode(data)
  const queue = new Queue(queueName, { connection: node }, createTsunagiBackend)
  await queue.waitUntilReady()
  return { active: await queue.getActiveCount(), isReplica: node.whereis('bullmq_queues') !== undefined }
}
