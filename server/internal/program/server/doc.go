//go:build linux || darwin

// Package server connects the layers of the core to one broker. It takes from its caller all that leads outside: ports,
// dialer, file system and plugins. Signals and flags belong to package program, so one process can run several servers.
//
// # A server is a value
//
// server.Server takes all that leads outside from its caller: listeners, a dialer, a vfs.FS for the data directory, and
// a launch.Launcher for the plugins. The program passes the real ones, and turns signals into calls. Tests pass
// simulated ones, and run whole clusters under a fake clock. So the core opens no connection and no file of its data
// directory in another way. The exceptions are the embedded metadata file, which a server reads once when it joins a
// cluster, and the socket of the quorum plugin, which only runs as a real process.
//
// # Goroutines
//
// Each goroutine is started by the one above it, which waits for it in its Close.
//
//	server.Server
//	 ├── text.Server.Serve: accept loop
//	 │    ├── expireAll, pingIdle, endLostPulls: deadlines, PINGs, pulls at other brokers
//	 │    └── conn.run, one per connection: reader, or waits for the reader of carry.Run
//	 │         ├── outbox.Outbox.Write: writer
//	 │         ├── prefetcher.run: reads ahead, only while a partitioner plugin must be called
//	 │         └── service.Subscription.run: one per feed that has something to deliver
//	 ├── web.WebSockets.Serve: handshakes; text.Server takes the connections, each with one more goroutine that receives
//	 ├── kafka.Server.Serve: accept loop; a reader and a writer for each connection
//	 ├── registry.Registry.Shed: keeps the memory limit of all connections
//	 ├── roster.Roster: follows the leaders of __groups and the slots; replaces each coordinator after its term
//	 ├── coordinator.Coordinator, one per coordinator partition: loads groups, watches topics, writes __groups; timers look after groups
//	 │    └── coordinator.sender.run: one per group with queue subscriptions
//	 ├── streams.Role: sends advisories; one streams.Service per coordinator partition and term, which keeps limits and pushes
//	 ├── service.Service.Run: reports new topics to subscriptions; two more follow the users and record the history
//	 │    └── waitlist: one per topic with waiting subscriptions
//	 ├── subjectindex.Set.Follow: indexes the topics that record subjects
//	 ├── server.Server.reportProblems: passes stalled bridges, given-up records and warnings of the metadata plugin to the broker
//	 ├── server.bridgeProcess.run: one per bridge, with a host.Supervisor
//	 ├── cluster.Node: registers the broker, follows the others, and is the controller if there is no other
//	 │    ├── metacopy.Saver.Run: saves the copy of the metadata, with one goroutine that watches the store
//	 │    ├── balance.Balancer.Run: stores the targets of moves, at the controller
//	 │    ├── replication.Manager: watches and writes assignments, ticks, moves replicas, checks segments
//	 │    │    └── replication.part.run: one per replica on this broker; opens the log, and appends as a follower
//	 │    ├── peer.Link.run: two per other broker, each with a writer
//	 │    └── peer.Peer.serve: one per connection from another broker, with a writer
//	 │         └── remote.client: writes groups, one goroutine per busy partition; answers reads
//	 ├── server.quorumPlugin: passes the connections of other voters to the plugin; earlyPort accepts them during the start
//	 ├── web.Server.Serve: runs from the beginning, so that /readyz can say what the start waits for
//	 └── broker
//	      ├── host.Supervisor.Run: one per plugin, with host.starter on a locked OS thread
//	      ├── logdir.Dir.Run, stream.Dir.Run: periodic syncs, checkpoints of the journal, notes, retries, checks of files
//	      ├── broker.openQueue: one per attempt to open a partition
//	      ├── broker.retention.run, cleaner.Cleaner.Run
//	      ├── keyplacement.Set.Run: judges new partitioner processes and exchanges samples; one more goroutine saves them
//	      ├── broker.follow: applies changes of topics that other brokers make
//	      ├── dedup.Tracker: one per partition, only while its producers and ids are rebuilt
//	      ├── txnstate.Tracker: the same for its transactions
//	      ├── commitlog.keep: one per partition of an exact stream; builds the view, expires, stores and trims
//	      └── commitlog.commitAll: one per partition, the writer
package server
