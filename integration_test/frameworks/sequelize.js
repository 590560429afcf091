// Takes one argument: migrate, commit or rollback.
const { DataTypes, Sequelize, Transaction } = require('sequelize')

const sequelize = new Sequelize(process.env.DATABASE_URL)
const Order = sequelize.define('order', { id: { type: DataTypes.INTEGER, primaryKey: true }, total: DataTypes.INTEGER })

async function main (action) {
  if (action === 'migrate') return sequelize.sync({ alter: true })
  if (action === 'rollback') Transaction.prototype.commit = Transaction.prototype.rollback

  await sequelize.transaction(async (transaction) => {
    const order = await Order.create({ id: 42, total: 99 }, { transaction })
    await sequelize.query("SELECT outbox.enqueue('order', $1, 'order.placed', $2)",
      { bind: [order.id, JSON.stringify({ total: order.total })], transaction })
  })
}

main(process.argv[2]).then(() => sequelize.close())
