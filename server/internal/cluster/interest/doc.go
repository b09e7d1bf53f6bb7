// Package interest delivers live messages to subscribers on every broker.
//
// Each broker sends its interest to all others: the patterns and queue groups for which it has subscriptions. The
// others add it to their routers, which forward each message at most once to each broker with interest in it. A message
// that was forwarded reaches only the subscribers of the receiving broker, so it never comes back.
//
// Broker B sends its interest to broker A on the connection that A has dialled. A forwards messages to B on the same
// connection, so the interest is valid exactly as long as A can forward. B also sends each change on the connection
// that B has dialled, where its forwarded messages go. Without that, a request could arrive before the interest in its
// answer, and the answer would be lost. Changes are numbered, and the first copy of each counts.
//
// # Live messages between brokers
//
// interest.Exchange sends the interest of each broker to all others, which add it to their routers. A router forwards a
// message at most once to each broker with interest in it. There it reaches only the subscribers of that broker
// (Router.Receive). A queue group gets the message from another broker only if no member on the first one accepts it.
// The link holds the messages of a publisher's batch, and sends them in one write (peer/hold.go). The receiver treats
// those of one read as a batch again (peer/following.go). Acknowledgements for a group at another broker travel in the
// same way; each run of one user and group is authorised once.
//
// # Lock order
//
//   - Exchange.own or Exchange.others, never both → live.Router.mu, peer.Mesh.mu or peer.Link.mu, never two of them
//
// # Terms
//
//   - interest: the patterns and queue groups for which a broker has live subscriptions
package interest
