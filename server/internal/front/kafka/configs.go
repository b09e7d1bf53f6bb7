package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

var (
	errOfCluster = errors.New("not allowed for the cluster")
	errOfGroup   = errors.New("not allowed for the group")
)

// ofCluster marks the refusal of an action on the cluster, for which Kafka has its own code. Other errors and nil stay.
func ofCluster(err *errcode.Error) *errcode.Error { return markRefusal(err, errOfCluster) }

func markRefusal(err *errcode.Error, cause error) *errcode.Error {
	if err == nil || err.Code != errcode.NotAllowed && err.Code != errcode.NotAuthenticated {
		return err
	}
	return errcode.Wrap(err.Code, cause, err.What, err.Hint)
}

// groupConfigError keeps the error of a request about a group's configurations from getting the code of a topic.
func groupConfigError(err *errcode.Error) *errcode.Error {
	if err != nil && err.Code == errcode.BadName {
		return errcode.New(errcode.BadArgs, err.What, err.Hint)
	}
	return markRefusal(err, errOfGroup)
}

// configResource names a topic, a group or a broker in a request about configurations.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

func (c *conn) describeConfigs(ctx context.Context, r *kmsg.DescribeConfigsRequest) kmsg.Response {
	res := kmsg.NewPtrDescribeConfigsResponse()
	seen := make(map[configResource]bool) // so that a small request cannot have a huge response
	for _, asked := range r.Resources {
		resource := configResource{asked.ResourceType, asked.ResourceName}
		if seen[resource] {
			continue
		}
		seen[resource] = true
		all, err := c.configsOf(ctx, resource)
		one := kmsg.DescribeConfigsResponseResource{ResourceType: resource.kind, ResourceName: resource.name, ErrorCode: code(err), ErrorMessage: message(err)}
		for _, k := range all {
			isListed := len(asked.ConfigNames) == 0 && !strings.HasPrefix(k.Name, service.MirrorConfigPrefix)
			if isListed || slices.Contains(asked.ConfigNames, k.Name) {
				one.Configs = append(one.Configs, describeConfig(r, k, resource.kind))
			}
		}
		res.Resources = append(res.Resources, one)
	}
	return res
}

func (c *conn) configsOf(ctx context.Context, resource configResource) ([]setting.KafkaConfig, *errcode.Error) {
	if resource.kind == kmsg.ConfigResourceTypeTopic {
		return service.Do(ctx, c.client, service.TopicConfigs{Name: resource.name})
	}
	if resource.kind == kmsg.ConfigResourceTypeGroupConfig {
		all, err := service.Do(ctx, c.client, service.GroupConfigs{Name: group.FromKafka(resource.name)})
		return all, groupConfigError(err)
	}
	if resource.kind != kmsg.ConfigResourceTypeBroker {
		return nil, errcode.New(errcode.NotSupported, "only topics, groups and brokers have configurations here", "")
	}
	all, err := service.Do(ctx, c.client, service.BrokerConfigs{})
	switch self := fmt.Sprint(c.srv.opt.Service.BrokerID()); {
	case err != nil, resource.name == "": // no name stands for the dynamic defaults of all brokers
		return nil, ofCluster(err)
	case resource.name != self:
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("this is broker %s, not %.20q", self, resource.name), "ask that broker")
	}
	return all, nil
}

func sourceOf(k setting.KafkaConfig, kind kmsg.ConfigResourceType) kmsg.ConfigSource {
	switch {
	case !k.IsSet:
		return kmsg.ConfigSourceDefaultConfig
	case kind == kmsg.ConfigResourceTypeBroker:
		return kmsg.ConfigSourceStaticBrokerConfig
	case kind == kmsg.ConfigResourceTypeGroupConfig:
		return kmsg.ConfigSourceGroupConfig
	}
	return kmsg.ConfigSourceDynamicTopicConfig
}

func describeConfig(r *kmsg.DescribeConfigsRequest, k setting.KafkaConfig, kind kmsg.ConfigResourceType) kmsg.DescribeConfigsResponseResourceConfig {
	type synonym = kmsg.DescribeConfigsResponseResourceConfigConfigSynonym
	isBroker := kind == kmsg.ConfigResourceTypeBroker
	d := kmsg.DescribeConfigsResponseResourceConfig{
		Name: k.Name, Value: &k.Value, ReadOnly: isBroker, Source: sourceOf(k, kind), ConfigType: kmsg.ConfigType(k.Type),
	}
	if r.IncludeSynonyms && (k.IsSet || isBroker) {
		d.ConfigSynonyms = append(d.ConfigSynonyms, synonym{Name: k.Name, Value: &k.Value, Source: d.Source})
	}
	if r.IncludeSynonyms && k.BrokerName != "" {
		d.ConfigSynonyms = append(d.ConfigSynonyms, synonym{Name: k.BrokerName, Value: &k.Default, Source: kmsg.ConfigSourceDefaultConfig})
	}
	if r.IncludeDocumentation && !isBroker {
		d.Documentation = new("It has no effect in Trunkline.")
		if k.Setting != "" {
			d.Documentation = new("It stands for Trunkline's setting " + k.Setting + ".")
		}
	}
	return d
}

func (c *conn) alterConfigs(ctx context.Context, r *kmsg.AlterConfigsRequest) kmsg.Response {
	res := kmsg.NewPtrAlterConfigsResponse()
	for resource, err := range once(ctx, r.Resources, func(r *kmsg.AlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}) {
		all := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		for _, k := range resource.Configs {
			all.Configs = append(all.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: k.Name, Value: k.Value})
		}
		if err == nil {
			err = c.alter(ctx, &all, service.AlterConfigs{Replace: true, DryRun: r.ValidateOnly})
		}
		res.Resources = append(res.Resources, kmsg.AlterConfigsResponseResource{
			ResourceType: resource.ResourceType, ResourceName: resource.ResourceName, ErrorCode: code(err), ErrorMessage: message(err),
		})
	}
	return res
}

func (c *conn) incrementalAlterConfigs(ctx context.Context, r *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	res := kmsg.NewPtrIncrementalAlterConfigsResponse()
	for resource, err := range once(ctx, r.Resources, func(r *kmsg.IncrementalAlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}) {
		if err == nil {
			err = c.alter(ctx, resource, service.AlterConfigs{DryRun: r.ValidateOnly})
		}
		res.Resources = append(res.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: resource.ResourceType, ResourceName: resource.ResourceName, ErrorCode: code(err), ErrorMessage: message(err),
		})
	}
	return res
}

// alter adds the changes of a resource to ask, and applies them.
func (c *conn) alter(ctx context.Context, resource *kmsg.IncrementalAlterConfigsRequestResource, ask service.AlterConfigs) *errcode.Error {
	if onlyClearsThrottles(resource) {
		return ofCluster(c.client.Authorize(access.KafkaAlterConfigs, service.Cluster()))
	}
	isGroup := resource.ResourceType == kmsg.ConfigResourceTypeGroupConfig
	if resource.ResourceType != kmsg.ConfigResourceTypeTopic && !isGroup {
		return errcode.New(errcode.NotSupported, "only the configurations of topics and groups can be changed here", "change those of a broker in its file")
	}
	seen := make(map[string]bool)
	for _, k := range resource.Configs {
		change := setting.KafkaChange{Op: setting.KafkaOp(k.Op), Name: k.Name, Value: *cmp.Or(k.Value, new(""))}
		if seen[k.Name] || change.Op < setting.KafkaSet || change.Op > setting.KafkaSubtract || k.Value == nil && change.Op != setting.KafkaDelete {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the change of %.64q is repeated, is of an unknown kind, or has no value", k.Name), "")
		}
		seen[k.Name] = true
		ask.Changes = append(ask.Changes, change)
	}
	ask.Name = resource.ResourceName
	verb := "IncrementalAlterConfigs"
	if ask.Replace {
		verb = "AlterConfigs"
	}
	if isGroup {
		ask.Name = group.FromKafka(ask.Name)
		_, err := service.DoAs(ctx, c.client, auditText(verb, "group:"+ask.Name, ask.Changes), service.AlterGroupConfigs(ask))
		return groupConfigError(err)
	}
	_, err := service.DoAs(ctx, c.client, auditText(verb, ask.Name, ask.Changes), ask)
	return err
}

// listConfigResources lists topics and brokers. Version 0 asks only for subscriptions to the metrics of clients.
func (c *conn) listConfigResources(_ context.Context, r *kmsg.ListConfigResourcesRequest) kmsg.Response {
	err := c.client.Authorize(access.KafkaDescribeConfigs, service.Cluster())
	res := &kmsg.ListConfigResourcesResponse{ErrorCode: code(ofCluster(err))}
	if err != nil || r.Version == 0 {
		return res
	}
	if len(r.ResourceTypes) == 0 {
		r.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeTopic), int8(kmsg.ConfigResourceTypeBroker)}
	}
	slices.Sort(r.ResourceTypes)
	for _, kind := range slices.Compact(r.ResourceTypes) {
		var names []string
		switch kmsg.ConfigResourceType(kind) {
		case kmsg.ConfigResourceTypeTopic:
			names = c.client.TopicNames()
		case kmsg.ConfigResourceTypeBroker:
			for _, b := range c.brokers() {
				names = append(names, fmt.Sprint(b.ID))
			}
		case kmsg.ConfigResourceTypeBrokerLogger, kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig:
		default:
			return &kmsg.ListConfigResourcesResponse{ErrorCode: kerr.UnsupportedVersion.Code}
		}
		for _, name := range names {
			res.ConfigResources = append(res.ConfigResources, kmsg.ListConfigResourcesResponseConfigResource{Name: name, Type: kind})
		}
	}
	return res
}
