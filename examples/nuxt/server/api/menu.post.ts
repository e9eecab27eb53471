export default defineEventHandler(async () => {
  await useStorage('cache').removeItem('nitro:handlers:menu:today.json')
})
