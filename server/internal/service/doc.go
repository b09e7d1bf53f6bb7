// Package service has the rules for what clients do: publish, read, subscribe, join groups, and show or change topics,
// groups and brokers. It serves every protocol. A front end parses a request, calls a method of Client, and encodes the
// result or the *errcode.Error.
//
// Administration has one entry, Admin.Administer. Each other request passes its names to Authorize. Methods for records
// return a handle, such as a Route, a cursor or a membership, so that no check runs per record. Package streams has
// the rules of JetStream.
//
// # Types
//
// A Caller is a user with an address, and has the permission checks and the audit log. These types act for a Caller:
//
//   - Client adds the state of a connection, with which it publishes, reads and joins groups.
//   - Admin routes, authorises and audits administrative requests. topicAdmin, groupAdmin and others have the handlers.
//   - Monitor reports numbers and findings.
//   - Staged is a transaction in memory, which Holder.Begin starts. GroupStager passes its changes to groups.
//
// # From the log to a reader
//
// feed.go waits for the high watermark, and read.go returns the cursors of a GET. A cursor reads
// batches with logdir/read.go, which checks length, checksum and offset. front/text/feed.go encodes the frame into the
// connection's outbox. FETCH sends whole batches from the file to the socket without decoding them (fetch.go,
// logdir/extent.go). A subscription that waits has no goroutine: waitlist keeps one per topic for all of them.
//
// # Rules for records
//
// Rules for records are in recordrules.go, for single records and for batches. They cover keys, timestamps,
// rollups and subjects. A batch is rewritten only if a record would otherwise have a wrong subject.
//
// # Any broker shows the cluster
//
// activity.go asks all other brokers in one round (broker.Survey) for their topics, replicas, clients or
// history. Each records its own rates and lags every 10 s, for an hour and only in memory (service/history). The
// findings are those of internal/admin/doctor, whose requests admin_doctor.go passes to Administer as the asking user.
//
// # Changed permissions
//
// revoke.go and streams/access.go apply changed rules to open handles. A wildcard subscription has a filter in
// live.Router, whose results publishers cache.
//
// # Lock order
//
//   - Service.applying → all others, and gate.Gate.mu. A restore holds applying while it stores the first users, so
//     that its session lasts until the answer
//   - Subscription.reviewing → broker.Table.mu, and those of the next line
//   - live.Router.mu, text.subscriptions.mu or Subscription.mu, never two of them → echo.Filter.mu → outbox.Outbox.mu
//
// # Terms
//
//   - feed: delivers one topic to one subscription
package service
