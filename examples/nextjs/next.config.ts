export default { serverExternalPackages: ['tsunagi'] }
