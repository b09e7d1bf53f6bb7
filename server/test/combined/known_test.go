package combined

import "github.com/trunkline-mq/trunkline/server/test/combined/model"

type symptoms = []model.Symptom

const (
	streams anyOf = "stream|stream with limits|work queue|bucket"
	// coordinated has the readers whose requests the coordinator of a group or stream answers.
	coordinated anyOf = "text group|Kafka group|worker|failing worker|JetStream consumer|JetStream get|bucket get"
	// failover has the rows that can give a partition another leader.
	failover anyOf = "crash|power loss|power loss of all|pause|cut link|cut from brokers|cut from metadata|cut from both|" +
		"full disk|frozen disk|move"
	replacement anyOf = "delete and create|delete and create a stream|" + restores
	restores    anyOf = "restore|restore elsewhere"
)

// knownFaults do not fail a run. Remove a row together with its fault. Some need thousands of scenarios.
var knownFaults = []*knownFault{
	{
		name:     "dead_letter alters a topic without the permission",
		symptoms: symptoms{model.Unauthorised}, detail: "the retention", after: []anyOf{"name for dead letters"},
	},
	{
		name:     "a redrive skips the letters of a deleted topic",
		symptoms: symptoms{model.Undelivered}, seenBy: "worker", causes: []anyOf{"delete and create", "redrive"},
	},
	{
		name:     "a redrive takes the letter of an earlier topic",
		symptoms: symptoms{model.Undelivered}, seenBy: "worker", causes: []anyOf{"redrive"},
		after: []anyOf{"failing worker", replacement, "failing worker", "redrive"},
	},
	{
		name:     "a redrive applies the letter of an earlier topic to a new record",
		symptoms: symptoms{model.Redelivered}, after: []anyOf{"failing worker", replacement, "redrive"},
	},
	{
		name:     "TOPIC DELETE leaves the consumers of a stream",
		symptoms: symptoms{model.Returned}, detail: "the consumer", kind: streams, seenBy: "delete and create",
	},
	{
		name:     "a consumer in memory needs disk space",
		symptoms: symptoms{model.Stalled}, detail: "STORAGE_FULL", seenBy: "JetStream consumer", during: "full disk",
	},
	{
		name:     "a position is shown before it is stored",
		symptoms: symptoms{model.WrongValue}, detail: "the position .* read after a failed request",
		after: []anyOf{"Kafka group|text group"},
	},
	{
		name:     "+TERM is answered before it is stored",
		symptoms: symptoms{model.Redelivered}, detail: "was given up", after: []anyOf{"failing worker", failover},
	},
	{
		name:     "a coordinator keeps its groups while it cannot reach a running leader",
		symptoms: symptoms{model.Stalled}, seenBy: coordinated, during: "cut link|cut from brokers",
		detail: "cannot be reached|COORDINATOR_NOT_AVAILABLE|i/o timeout",
	},
	{
		name:     "a fault during the deletion of a stream leaves its consumers",
		symptoms: symptoms{model.Returned}, detail: "the consumer", kind: streams, seenBy: "delete and create a stream|restore",
		after: []anyOf{failover + "|metadata away"},
	},
	{
		name:     "a redriven record is dropped when its original leaves the middle of the log",
		symptoms: symptoms{model.Undelivered}, detail: "may have been removed", kind: streams + "|compacted|compacted with subjects",
		causes: []anyOf{"redrive"},
	},
}
