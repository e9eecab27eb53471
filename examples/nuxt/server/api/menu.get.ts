export default defineCachedEventHandler(
  () => `Menu of ${new Date().toISOString()}`,
  { name: 'menu', getKey: () => 'today', maxAge: 3600 },
)
