package service

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kafka's names of group.KafkaSettings.
const (
	heartbeatConfig = "consumer.heartbeat.interval.ms"
	sessionConfig   = "consumer.session.timeout.ms"
)

var groupConfigKeys = map[string]string{heartbeatConfig: group.HeartbeatSetting, sessionConfig: group.SessionSetting}

func (s *Service) groupConfigs(ctx context.Context, r GroupConfigs) ([]setting.KafkaConfig, *errcode.Error) {
	if err := group.CheckName(r.Name); err != nil {
		return nil, err
	}
	set, err := s.opt.Groups.ConfigureKafka(ctx, r.Name, nil, true)
	if err != nil {
		return nil, err
	}
	describe := func(name string, value, usual time.Duration) setting.KafkaConfig {
		return setting.KafkaConfig{
			Name: name, Value: fmt.Sprint(cmp.Or(value, usual).Milliseconds()), Default: fmt.Sprint(usual.Milliseconds()),
			BrokerName: "group." + name, Setting: groupConfigKeys[name], Type: setting.KafkaInt, IsSet: value != 0,
		}
	}
	return []setting.KafkaConfig{describe(heartbeatConfig, set.Heartbeat, group.KafkaHeartbeat), describe(sessionConfig, set.Session, group.KafkaSession)}, nil
}

func (s *Service) alterGroupConfigs(ctx context.Context, r AlterGroupConfigs) *errcode.Error {
	if err := group.CheckName(r.Name); err != nil {
		return err
	}
	var changes request.Settings
	if r.Replace {
		for _, key := range groupConfigKeys {
			changes = append(changes, request.Setting{Key: key, Value: group.DefaultValue})
		}
	}
	for _, change := range r.Changes {
		one := request.Setting{Key: groupConfigKeys[change.Name], Value: group.DefaultValue}
		switch ms, err := strconv.ParseInt(strings.TrimSpace(change.Value), 10, 32); {
		case one.Key == "":
			return errcode.New(errcode.BadSetting, fmt.Sprintf("a group has no configuration %.64q here", change.Name),
				"there are "+sessionConfig+" and "+heartbeatConfig)
		case change.Op == setting.KafkaSet && err == nil:
			one.Value = fmt.Sprint(ms, "ms")
		case change.Op != setting.KafkaDelete:
			return errcode.New(errcode.BadSetting, change.Name+" is a number of milliseconds", "set it to one, or delete it")
		}
		changes = append(changes, one)
	}
	_, err := s.opt.Groups.ConfigureKafka(ctx, r.Name, changes, r.DryRun)
	return err
}
