package monitor

import "github.com/trunkline-mq/trunkline/server/internal/service"

var (
	tierUp        = desc("tier_up", "0 if requests to object storage fail. Only with tier.url.")
	tierRequests  = desc("tier_requests_total", "Requests to object storage: get, put, list or delete.", "kind")
	tierErrors    = desc("tier_errors_total", "Requests to object storage that have failed or timed out.", "kind")
	tierBytes     = desc("tier_transferred_bytes_total", "Bytes of objects that were read from object storage or sent to it.", "kind")
	tierCache     = desc("tier_cache_bytes", "Memory for records that were read from object storage.")
	tierDeletions = desc("tier_pending_deletions", "Deleted topics whose objects are still in object storage. Only the controller counts them.")

	tierLocal   = desc("tier_local_bytes", "Size on disk of the partitions of the tiered topic that this broker leads.", "topic")
	tierRemote  = desc("tier_remote_bytes", "Size in object storage of the topic's partitions that this broker leads. Absent while it is unknown.", "topic")
	tierObjects = desc("tier_objects",
		"Objects that hold the records of the topic's partitions that this broker leads. Absent while it is unknown.", "topic")
	tierBacklog    = desc("tier_backlog_bytes", "Size of the topic's closed segments that this broker has yet to upload.", "topic")
	tierBacklogAge = desc("tier_backlog_seconds", "How long the topic's oldest segment has been waiting for upload at this leader.", "topic")
	tierFailing    = desc("tier_failing_partitions", "Partitions of the topic that this broker leads and for which TOPIC INFO shows a tiering error.", "topic")
	tierAttached   = desc("tier_attached", "1 if the tiered topic is attached read-only from object storage.", "topic")
)

// tier adds the metrics of tiered storage.
func (out samples) tier(u service.TierUsage) {
	if u.Traffic != nil {
		out.gauge(tierUp, number(!u.IsFailing))
		out.gauge(tierCache, float64(u.CachedBytes))
		out.gauge(tierDeletions, float64(u.Deletions))
	}
	for _, t := range u.Traffic {
		out.counter(tierRequests, t.Requests, t.Kind)
		out.counter(tierErrors, t.Errors, t.Kind)
		out.counter(tierBytes, t.Bytes, t.Kind)
	}
	for _, t := range u.Topics[:min(len(u.Topics), topicsMax)] {
		out.gauge(tierLocal, float64(t.LocalBytes), t.Topic)
		out.gauge(tierBacklog, float64(t.BacklogBytes), t.Topic)
		out.gauge(tierBacklogAge, t.BacklogAge.Seconds(), t.Topic)
		out.gauge(tierFailing, float64(t.Failing), t.Topic)
		out.gauge(tierAttached, number(t.IsAttached), t.Topic)
		if t.IsLoaded {
			out.gauge(tierRemote, float64(t.RemoteBytes), t.Topic)
			out.gauge(tierObjects, float64(t.Objects), t.Topic)
		}
	}
}
