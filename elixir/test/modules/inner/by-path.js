module.exports = require('common')
