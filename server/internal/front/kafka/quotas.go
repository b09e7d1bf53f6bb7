package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// userEntity is the only type of entity that has quotas here.
const userEntity = "user"

// The quotas that a user can have.
const (
	producerRate = "producer_byte_rate"
	consumerRate = "consumer_byte_rate"
)

func (c *conn) describeQuotas(ctx context.Context, r *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	users, err := service.Do(ctx, c.client, service.ReadUsers{MayBeStale: true})
	if err != nil && errors.Is(err, service.ErrNoUsers) { // so there are no quotas
		err = nil
	}
	err = cmp.Or(err, checkQuotaFilter(r))
	res := &kmsg.DescribeClientQuotasResponse{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	res.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null stands for an error
	for _, u := range users.Users() {
		var values []kmsg.DescribeClientQuotasResponseEntryValue
		if u.Quota.BytesIn > 0 {
			values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: producerRate, Value: float64(u.Quota.BytesIn)})
		}
		if u.Quota.BytesOut > 0 {
			values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: consumerRate, Value: float64(u.Quota.BytesOut)})
		}
		if values != nil && selectsUser(r, u.Name) {
			entity := []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: userEntity, Name: &u.Name}}
			res.Entries = append(res.Entries, kmsg.DescribeClientQuotasResponseEntry{Entity: entity, Values: values})
		}
	}
	return res
}

func checkQuotaFilter(r *kmsg.DescribeClientQuotasRequest) *errcode.Error {
	unused := map[string]bool{userEntity: true, "client-id": true, "ip": true}
	for _, part := range r.Components {
		isExact := part.MatchType == kmsg.QuotasMatchTypeExact
		if !unused[part.EntityType] || part.MatchType < 0 || part.MatchType > kmsg.QuotasMatchTypeAny || isExact != (part.Match != nil) {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the filter for the entity type %.64q is unknown, repeated or malformed", part.EntityType),
				"name user, client-id or ip once, with a name only for an exact match")
		}
		delete(unused, part.EntityType)
	}
	return nil
}

func selectsUser(r *kmsg.DescribeClientQuotasRequest, name string) bool {
	if len(r.Components) != 1 {
		return len(r.Components) == 0 && !r.Strict
	}
	part := r.Components[0]
	return part.EntityType == userEntity && (part.MatchType == kmsg.QuotasMatchTypeAny || part.Match != nil && *part.Match == name)
}

func (c *conn) alterQuotas(ctx context.Context, r *kmsg.AlterClientQuotasRequest) kmsg.Response {
	refusal := c.client.AuthorizeUsers()
	res := kmsg.NewPtrAlterClientQuotasResponse()
	for _, entry := range r.Entries {
		ask, text, invalid := ratesOf(&entry)
		err := cmp.Or(refusal, invalid, overdue(ctx))
		if err == nil && !r.ValidateOnly {
			_, err = service.DoAs(ctx, c.client, auditText("AlterClientQuotas", text, nil), ask)
		}
		one := kmsg.AlterClientQuotasResponseEntry{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
		for _, part := range entry.Entity {
			one.Entity = append(one.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
		}
		res.Entries = append(res.Entries, one)
	}
	return res
}

// rateMax is more than any network carries, and is exact as a float64.
const rateMax = 1 << 53

// ratesOf translates the changes of one entity, and describes them for the audit log.
func ratesOf(entry *kmsg.AlterClientQuotasRequestEntry) (ask service.SetRates, text string, _ *errcode.Error) {
	if len(entry.Entity) != 1 || entry.Entity[0].Type != userEntity || entry.Entity[0].Name == nil {
		return ask, "", errcode.New(errcode.NotSupported, "only named users have quotas here, and no client ids, addresses or defaults", "name one user")
	}
	ask.User = *entry.Entity[0].Name
	if err := access.CheckName(ask.User); err != nil {
		return ask, "", errcode.New(errcode.BadArgs, err.What, err.Hint)
	}
	text = ask.User
	fields := map[string]**int64{producerRate: &ask.BytesIn, consumerRate: &ask.BytesOut}
	for _, op := range entry.Ops {
		field := fields[op.Key]
		switch {
		case field == nil || *field != nil:
			return ask, "", errcode.New(errcode.NotSupported,
				fmt.Sprintf("the quota %.64q is repeated, or is not supported here", op.Key), "set "+producerRate+" or "+consumerRate)
		case op.Remove:
			*field = new(int64(0))
		case op.Value >= access.RateMin && op.Value <= rateMax && op.Value == math.Trunc(op.Value):
			*field = new(int64(op.Value))
		default:
			return ask, "", errcode.New(errcode.BadArgs, fmt.Sprintf("%s cannot be %v", op.Key, op.Value),
				fmt.Sprintf("choose a whole number of at least %d bytes per second, or remove the quota", access.RateMin))
		}
		text += fmt.Sprintf(" %s=%d", op.Key, **field)
	}
	return ask, text, nil
}
