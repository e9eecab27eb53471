// A sandboxed processor.
module.exports = async (job) => {
  await job.updateProgress(50)
  await job.log('half')
  return job.data.n * 2
}
