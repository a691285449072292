package meta

import "context"

// ResumeRetention ends the pause with which a copy or a rewound cluster begins; see [Timeline.RetentionPaused].
func (s *Service) ResumeRetention(ctx context.Context) error {
	if err := s.Require(LevelRelease05, "pauses of retention"); err != nil {
		return err
	}
	_, err := s.change(ctx, &command{resumesRetention: true})
	return err
}

// resumeRetention needs no request ID, because only a new timeline pauses again, and no command outlives its timeline.
func (s *state) resumeRetention() result {
	if s.image.Timeline.RetentionPaused {
		s.image = s.image.next()
		s.image.Timeline.RetentionPaused = false
	}
	return s.done(0, 0)
}
