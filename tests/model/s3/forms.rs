//! Steps for browser uploads. A POST form must store the same object as a PUT.

use crate::run::Run;

impl Run {
    pub(crate) fn form(&mut self) {
        let bucket = self.some_bucket();
        let key = self.some_key(&bucket);
        let (body, mut wish) = (self.some_body(), self.draw_attributes(&bucket));
        // A form carries tags as an XML document, which is tested elsewhere.
        wish.tags.clear();
        let mut fields = vec![("key".to_owned(), key.clone())];
        fields.extend(wish.headers());
        let answer = self.call_form(&bucket, &fields, &body);
        let Some(answer) = self.unless_excused(answer) else {
            return;
        };
        let refusals = self.refusals_of_object(&bucket, &key, &wish, body.len());
        if refusals.done(&answer) {
            assert_eq!(answer.status, 204, "{}", answer.shown());
            self.put_was_done((&bucket, &key), &wish, body, None, &answer);
        }
    }
}
