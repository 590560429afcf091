// Takes one argument: migrate, commit or rollback.
const { DataTypes, Sequelize, Transaction } = require('sequelize')

const sequelize = new Sequelize(process.env.DATABASE_URL)
const Order = sequelize.define('order', { id: { type: DataTypes.INTEGER, primaryKey: true }, total: DataTypes.INTEGER }, { timestamps: false })

async function main (action) {
  if (action === 'migrate') return sequelize.sync({ alter: true })
  if (action === 'rollback') Transaction.prototype.commit = Transaction.prototype.rollback

  await sequelize.transaction(async (transaction) => {
    const order = await Order.findByPk(42, { transaction, lock: true })
    await order.update({ total: order.total + 10 }, { transaction })
    await sequelize.query("SELECT outbox.enqueue('order', $1, 'order.changed', $2, ordering_key => $3)",
      { bind: [order.id, JSON.stringify({ total: order.total }), `order/${order.id}`], transaction })
  })
}

main(process.argv[2]).then(() => sequelize.close())
