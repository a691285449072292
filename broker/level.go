package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/fsm"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Times of a new cluster's level.
const (
	foundedWithin = time.Minute // afterwards it is left to `trunkline cluster finalize`
	foundedLook   = 100 * time.Millisecond
)

// raiseLevel raises the cluster's level if every broker runs now and has said that it understands it, and returns the level that the
// cluster has. A level that the cluster has, or is past, succeeds.
//
// Between the look and the command a broker may be started anew with an older release. It stops when it gets the command, and is
// refused from then on, as it would be a moment later.
func (b *Broker) raiseLevel(ctx context.Context, level protocol.Level) (protocol.Level, error) {
	return b.raiseLevelWith(ctx, level, b.meta.RaiseLevel)
}

// raiseLevelWith is raiseLevel with the call that proposes the command.
func (b *Broker) raiseLevelWith(ctx context.Context, level protocol.Level,
	propose func(context.Context, protocol.Level, []meta.Word) (protocol.Level, error),
) (protocol.Level, error) {
	if err := b.meta.Sync(ctx); err != nil {
		return 0, err
	}
	im := b.meta.Image()
	if level <= im.Level {
		return im.Level, nil
	}
	words, silent := b.words(im)
	if len(silent) > 0 {
		return im.Level, protocol.Errorf(protocol.CodeInvalidRequest, "the cluster stays at level %d: %s: start what is down, or "+
			"decommission it, and ask again", im.Level, strings.Join(silent, "; "))
	}
	if !b.levels.Has(level) {
		return im.Level, protocol.Errorf(protocol.CodeInvalidRequest, "the cluster stays at level %d: broker %d understands %s, and was "+
			"asked for level %d", im.Level, b.cfg.Broker, b.levels, level)
	}
	got, err := propose(ctx, level, words)
	if err != nil {
		return im.Level, err
	}
	b.log.Info("the cluster was finalised: releases that do not understand the level are refused from now on", "level", got)
	return got, nil
}

// words returns what the brokers of an image say that they understand, and sentences on those that are not heard.
func (b *Broker) words(im *meta.Image) (words []meta.Word, silent []string) {
	for _, m := range im.Brokers() {
		levels, met := b.levels, true
		if m.ID != b.cfg.Broker {
			levels, met = b.net.Levels(m.ID)
			met = met && b.detector.Alive(m.ID)
		}
		if !met {
			silent = append(silent, fmt.Sprintf("broker %d is not heard by broker %d, so what it understands is not known", m.ID, b.cfg.Broker))
			continue
		}
		words = append(words, meta.Word{Broker: m.ID, Levels: levels})
	}
	return words, silent
}

// finaliseFounded raises a cluster that is being founded to the level that its founders share: there is no release to go back to. The leader
// of the metadata does it when all of them have spoken. Where one holds the level back it is left to an operator from then on, whoever leads
// and whatever that founder runs later. Only the first run of a founder takes part, and foundedWithin bounds it; but a cluster that is founded with
// access control needs the level for that, and lets nobody in before who could ask for it, so that there it goes on until it is done.
func (b *Broker) finaliseFounded() {
	defer b.finalising.Store(false)
	ctx := b.ctx
	if !b.toGovern.Load() {
		limited, cancel := context.WithTimeout(ctx, foundedWithin)
		defer cancel()
		ctx = limited
	}
	for held, awaited := false, false; ctx.Err() == nil; wait.For(ctx, foundedLook) {
		im, governs := b.meta.Image(), b.toGovern.Load()
		if im.Level >= meta.LevelAccessControl || im.Level > meta.LevelFirst && !governs {
			return
		}
		if absent := slices.DeleteFunc(b.absentFounders(im), b.detector.Alive); governs && !awaited && len(absent) > 0 {
			awaited = true
			b.log.Warn("nobody is let in before access control is on, which takes all founders once: start them, or correct members on all and "+
				"begin again with empty data directories", "missing", absent)
		}
		words, silent := b.words(im)
		if !registered(im, b.dir.id.Founders) || len(silent) > 0 { // a detector takes a moment
			continue
		}
		level := shared(words)
		if level == im.Level {
			if !governs {
				b.log.Info("a founder understands no higher level: the cluster keeps it until it is finalised", "level", level)
				return
			}
			if !held {
				b.log.Warn("clients are refused until access control is on, and a founder's release does not support it: upgrade all brokers", "level", level)
			}
			held = true
			continue
		}
		if b.meta.Leader() != b.cfg.Broker {
			continue
		}
		_, err := b.raiseLevelWith(ctx, level, b.meta.FoundLevel)
		var refused *protocol.Error
		switch over := err == nil || errors.As(err, &refused) && !refused.Code.Retryable(); {
		case !over:
			b.log.Info("a new cluster's level is not raised yet", "error", err)
		case !governs:
			return
		}
	}
}

func registered(im *meta.Image, founders []protocol.BrokerID) bool {
	return !slices.ContainsFunc(founders, func(id protocol.BrokerID) bool {
		_, known := im.Broker(id)
		return !known
	})
}

// absentFounders returns the founders that have never registered. They vote from the beginning, but the metadata names them only then. It
// returns none before this broker has registered: until then the image may be an old one.
func (b *Broker) absentFounders(im *meta.Image) []protocol.BrokerID {
	if !b.formed.Load() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(b.dir.id.Founders), func(id protocol.BrokerID) bool {
		_, known := im.Broker(id)
		return known || im.Retired(id)
	})
}

// shared is the highest level that all understand.
func shared(words []meta.Word) protocol.Level {
	lowest := slices.MinFunc(words, func(x, y meta.Word) int {
		return int(x.Levels.Stated().Highest) - int(y.Levels.Stated().Highest)
	})
	return lowest.Levels.Stated().Highest
}

// levelComing reports whether the metadata will get a level without anybody asking: the cluster is being founded, or it had that level before
// this broker was started.
func (b *Broker) levelComing(level protocol.Level) bool {
	return b.finalising.Load() || b.known.level() >= level
}

// sharesSubscriptions returns why workers cannot share subscriptions yet.
func (b *Broker) sharesSubscriptions() error {
	if err := b.meta.Require(meta.LevelWorkQueues, "shared subscriptions"); err != nil {
		return err
	}
	if state.Version(b.commands.Load()) < state.VersionQueued {
		return protocol.Errorf(protocol.CodeUnavailable, "broker %d is writing the cluster's level to its disk", b.cfg.Broker)
	}
	return nil
}

// bulky reports whether a partition's command may be written once. Its batches may be 32 times smaller than what is worth a sync.
func (b *Broker) bulky(cmd []byte) bool {
	return b.linked.Load() && fsm.Bulky(cmd, int(b.cfg.Raft.BulkBytes/32))
}

// commandVersion is the newest version of partitions' commands that every broker knows in a cluster at a level.
func commandVersion(level protocol.Level) state.Version {
	switch {
	case level >= meta.LevelWorkQueues:
		return state.VersionQueued
	case level >= meta.LevelSubscriptionExpiry:
		return state.VersionUsed
	case level >= meta.LevelProducerExpiry:
		return state.VersionDated
	}
	return state.VersionFirst
}
