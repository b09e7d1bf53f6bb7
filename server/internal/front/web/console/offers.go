package console

import (
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// offers decides which links and forms a user gets. Templates have it as .May.
type offers struct{ client *service.Client }

func (o offers) SeeCluster() bool { return o.client.May(service.Describe, service.Cluster()) }

func (o offers) ManageUsers() bool { return o.client.IsAdmin() }

func (o offers) SetPassword(user string) bool { return o.client.MaySetPassword(user) }

func (o offers) CreateTopics() bool { return o.client.MaySome(service.Create, ">") }

func (o offers) Read(topic string) bool { return o.client.May(service.Consume, service.Topic(topic)) }

// TopicPath returns the first view of a topic that the user may open.
func (o offers) TopicPath(topic string) string {
	if o.Read(topic) {
		return topicPath(topic)
	}
	return topicPath(topic) + "/partitions"
}

func (o offers) acceptsRecords(topic string) bool {
	set := o.client.SettingsOf(topic)
	return set.CheckWritable(topic) == nil && !set.Stream.Config.Sealed
}

func (o offers) write(topic string) bool { return o.client.MayWrite(topic) && o.acceptsRecords(topic) }

func (o offers) Empty(t topicRow) bool {
	return o.client.May(service.Delete, service.Topic(t.Name)) && t.checkEmptiable() == nil
}

func (o offers) Cancel(t topicRow, s answer.Schedule) bool {
	return s.Subject != "" && t.Mirror == "" && o.client.MayCancel(t.Name, s.Subject) // a damaged schedule has no subject
}

func (o offers) Abort(t answer.Transaction) bool {
	return isAbortable(t) && o.client.MayAbort(t.ID, t.User)
}

// Seek reports whether the user may reset the offsets of a group in some topic.
func (o offers) Seek(g answer.GroupInfo) bool {
	topics := ">"
	if pattern, isQueue := queuePattern(g); isQueue {
		topics = pattern
	}
	return o.client.May(service.Alter, service.Group(g.Name)) && o.client.MaySome(service.Consume, topics)
}

func (o offers) DeleteGroup(name string) bool {
	return o.client.May(service.Delete, service.Group(name))
}

func (o offers) DeleteActiveGroup(name string) bool {
	return o.client.May(access.DeleteActive, service.Group(name))
}

func (o offers) AddKeys(b answer.Bucket) bool {
	return b.Kind == answer.BucketKeys && o.acceptsRecords(b.Topic) && o.client.MaySome(service.Produce, natsbucket.SubjectPrefix(b)+">")
}

func (o offers) ChangeKey(b answer.Bucket, key string) bool {
	subject, err := natsbucket.Change{Bucket: b.Name, Key: key}.Subject()
	return err == nil && o.acceptsRecords(b.Topic) && o.client.May(service.Produce, service.Topic(subject))
}
